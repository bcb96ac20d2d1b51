// A plain HTTP/2 server whose streams the test handles itself, and a session with a manual clock.

import { once } from "node:events";
import {
  type ClientHttp2Stream,
  createServer,
  type IncomingHttpHeaders,
  type ServerHttp2Session,
  type ServerHttp2Stream,
} from "node:http2";
import type { AddressInfo } from "node:net";
import { onTestFinished } from "vitest";
import { transportLimits } from "../../../src/raft/transport/limits.js";
import { Http2Session, type Http2SessionOptions } from "../../../src/rpc/sessions/http2-session.js";
import { TransportError } from "../../../src/rpc/transport-errors.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";

export const SESSION_LIMITS = transportLimits({
  connectTimeoutMs: 500,
  pingIntervalMs: 1_000,
  pingTimeoutMs: 2_500,
  backoffMinMs: 100,
  backoffMaxMs: 10_000,
  closeGraceMs: 700,
});

export interface OpenStream {
  readonly here: ClientHttp2Stream;
  readonly there: ServerHttp2Stream;
  readonly headers: IncomingHttpHeaders;
}

/** Creates a session with a manual clock, which is closed when the test ends. */
export function sessionWithManualClock(port: number, options: Partial<Http2SessionOptions> = {}) {
  const clock = new ManualClock();
  const session = new Http2Session({
    authority: `http://127.0.0.1:${port}`,
    clock,
    random: () => 0,
    limits: SESSION_LIMITS,
    ...options,
  });
  onTestFinished(async () => {
    session.reset(new TransportError("stopped", "the test has ended"));
    await Promise.all([session.close(), clock.advance(SESSION_LIMITS.closeGraceMs)]);
  });
  return { clock, session };
}

export async function scriptedServer(maxConcurrentStreams = 100) {
  const server = createServer({ settings: { maxConcurrentStreams } });
  const sessions: ServerHttp2Session[] = [];
  server.on("session", (session) => sessions.push(session.on("error", () => undefined)));
  server.on("stream", (stream) => stream.on("error", () => undefined).resume());
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(async () => {
    // See safe-resets.ts.
    await new Promise(setImmediate);
    for (const session of sessions) session.destroy();
    server.close();
  });
  /** Returns both ends of the requested stream. */
  const streamOf = async (request: Promise<ClientHttp2Stream>): Promise<OpenStream> => {
    const arrived = once(server, "stream");
    const here = (await request).on("error", () => undefined);
    const [there, headers] = await arrived;
    return { here, there, headers };
  };
  return { port: (server.address() as AddressInfo).port, sessions, streamOf };
}
