// For every protocol, the handler is notified when a call is abandoned, and the caller learns why the call ended.

import { connect } from "node:http2";
import type { ConnectRouter } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { http1OnSharedPort, listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import {
  GATEWAY,
  type OpenCall,
  openOnHttp1,
  openOnHttp2,
  PROTOCOLS,
  type Protocol,
  timeoutHeaders,
} from "../support/protocols.js";

/** Exceeds the maximum delay of a timer. */
const MONTH_MS = 30 * 24 * 3_600_000;

/** Starts a node whose handlers wait until their signal is aborted. */
async function waitingNode() {
  const signals: AbortSignal[] = [];
  const wait = (signal: AbortSignal): Promise<never> => {
    signals.push(signal);
    return new Promise((_, reject) => {
      if (signal.aborted) reject(signal.reason);
      signal.addEventListener("abort", () => reject(signal.reason), { once: true });
    });
  };
  const options = {
    host: "127.0.0.1",
    port: 0,
    logger: new RecordingLogger(),
    gateway: GATEWAY,
    shutdownGraceMs: 20_000,
    routes: (router: ConnectRouter) =>
      router.service(KvService, {
        get: (_, { signal }) => wait(signal),
        async *watch(_, { signal }) {
          yield {};
          await wait(signal);
        },
      }),
  };
  const listener = await listenHttp2({ ...options, http1: http1OnSharedPort(options) });
  const { port } = listener.address;
  const session = connect(`http://127.0.0.1:${port}`);
  onTestFinished(async () => {
    session.destroy();
    await listener.close();
  });
  const call = (protocol: Protocol, timeoutMs = 0): OpenCall => {
    const headers = timeoutHeaders(protocol, timeoutMs);
    const opened =
      protocol.http === "2" ? openOnHttp2(session, protocol, headers) : openOnHttp1(port, protocol, headers);
    // Some calls end without a response.
    opened.response.catch(() => undefined);
    opened.request.end(protocol.body(timeoutMs));
    return opened;
  };
  return { signals, call, close: () => listener.close() };
}

/** Returns the text of the response's body, trailers and gRPC message. */
async function textOf({ request, response, closed }: OpenCall): Promise<string> {
  const parts: string[] = [];
  request.on("response", (headers) => parts.push(String(Reflect.get(headers, "grpc-message"))));
  request.on("trailers", (trailers) => parts.push(JSON.stringify(trailers)));
  const { body } = await response;
  body.on("data", (piece: Buffer) => parts.push(piece.toString()));
  await closed;
  return parts.join("\n");
}

test.each(PROTOCOLS)("a call ends on timeout, client disconnect and shutdown: %s", async (_, protocol) => {
  const { signals, call, close } = await waitingNode();
  const long = call(protocol, MONTH_MS);
  await expect.poll(() => signals.length, { interval: 1 }).toBe(1);
  expect(await textOf(call(protocol, 20))).toContain("the operation timed out");
  await expect.poll(() => signals.slice(1).every(({ aborted }) => aborted), { interval: 1 }).toBe(true);
  expect(signals[0]?.aborted).toBe(false);
  long.leave();
  await expect.poll(() => signals[0]?.aborted, { interval: 1 }).toBe(true);
  const started = signals.length;
  const last = textOf(call(protocol));
  await expect.poll(() => signals.length, { interval: 1 }).toBe(started + 1);
  const closed = close();
  expect(await last).toContain("this node is shutting down");
  await closed;
});
