// The health checks of a load balancer, and a proxy that balances each HTTP/2 request.

import { once } from "node:events";
import {
  type ClientHttp2Session,
  connect,
  createServer,
  type IncomingHttpHeaders,
  type ServerHttp2Stream,
} from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";
import { cancelSoon } from "../../src/rpc/sessions/safe-resets.js";
import type { Member } from "../../test/programs/jepsen/member.js";
import { freePorts } from "../../test/support/ports.js";

// The checks of the manual's HAProxy configuration.
const CHECK_TIMEOUT_MS = 2_000;
const CHECK_PAUSE_MS = 1_000;
const FAILURES_TO_DROP = 3;

/** Chooses the victim until `startBalancing`, and then each node in turn. Dropping the victim closes nothing. */
export class Backends {
  #inUse: readonly Member[];
  #turn = 0;

  constructor(
    private readonly victim: Member,
    private readonly others: readonly Member[],
  ) {
    this.#inUse = [victim];
  }

  next(): Member | undefined {
    this.#turn += 1;
    return this.#inUse[this.#turn % this.#inUse.length];
  }

  startBalancing(): void {
    this.#inUse = [this.victim, ...this.others];
    void this.#dropWhenUnready();
  }

  async #dropWhenUnready(): Promise<void> {
    let failures = 0;
    while (failures < FAILURES_TO_DROP) {
      await sleep(CHECK_PAUSE_MS);
      const isReady = await this.victim.isReady(AbortSignal.timeout(CHECK_TIMEOUT_MS)).catch(() => false);
      failures = isReady ? 0 : failures + 1;
    }
    this.#inUse = this.others;
  }
}

/** Returns the address of a proxy that sends each request to the node that `choose` returns. */
export async function openRequestBalancer(choose: () => Member | undefined): Promise<string> {
  const sessions = new Map<number, ClientHttp2Session>();
  const sessionTo = (port: number): ClientHttp2Session => {
    const open = sessions.get(port);
    if (open !== undefined && !open.closed && !open.destroyed) return open;
    // A session's error also reaches each of its streams.
    const session = connect(`http://127.0.0.1:${port}`).on("error", () => {});
    sessions.set(port, session);
    return session;
  };
  const server = createServer().on("stream", (stream: ServerHttp2Stream, headers) => {
    forward(stream, headers, sessionTo(choose()?.listenPort ?? 0));
  });
  const [port] = await freePorts(1);
  await once(server.listen(port, "127.0.0.1"), "listening");
  return `127.0.0.1:${port}`;
}

function forward(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, node: ClientHttp2Session): void {
  const upstream = node.request(headers);
  let trailers: IncomingHttpHeaders = {};
  stream
    .on("error", () => {})
    .on("close", () => cancelSoon(upstream))
    .on("wantTrailers", () => stream.sendTrailers(trailers))
    .pipe(upstream);
  upstream
    // See safe-resets.ts.
    .on("error", (error: Error) => setImmediate(() => stream.destroy(error)))
    .on("trailers", (received) => {
      trailers = received;
    })
    .on("response", (response) => {
      if (stream.closed || stream.destroyed) return;
      // A gRPC error may consist of headers alone.
      const endStream = "grpc-status" in response;
      stream.respond(response, { endStream, waitForTrailers: !endStream });
      if (endStream) upstream.resume();
      else upstream.pipe(stream);
    });
}
