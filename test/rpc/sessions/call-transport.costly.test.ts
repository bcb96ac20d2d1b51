// A call on a stream of its own ends cleanly, and takes no other call with it.

import { once, setMaxListeners } from "node:events";
import { constants, createServer, type ServerHttp2Stream } from "node:http2";
import type { AddressInfo } from "node:net";
import { Code, createClient, createContextValues } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { KvService } from "../../../src/gen/service_pb.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { NEEDS_RESPONSE_HEADERS } from "../../../src/rpc/dialing/peer-dialer.js";
import { dialerOf } from "../../support/client.js";
import { onLoopback } from "../support/loopback.js";

const OWN_STREAM = { contextValues: createContextValues().set(NEEDS_RESPONSE_HEADERS, true) };

function dial(port: number) {
  // Both ends share this process, so a stall of the machine must not count as a frozen peer.
  const dialer = dialerOf({ limits: { pingTimeoutMs: 60_000, closeGraceMs: 50 } });
  return { dialer, client: createClient(KvService, dialer.dial(`127.0.0.1:${port}`)) };
}

// Node.js 24 and later close a connection after 1,000 frames for cancelled streams.
test.each([
  { what: "a busy stream", calls: 1, messages: 3_000 },
  { what: "many streams", calls: 200, messages: 15 },
  { what: "many unary calls", calls: 1_200, messages: undefined },
])("cancelling $what with responses in flight spares the other calls", async ({ calls, messages }) => {
  const [leaving, finishing] = [new AbortController(), new AbortController()];
  setMaxListeners(0, leaving.signal);
  const [left, finished] = [once(leaving.signal, "abort"), once(finishing.signal, "abort")];
  const ends: Promise<unknown>[] = [];
  const respondOnceLeft = async (signal: AbortSignal): Promise<void> => {
    if (ends.push(once(signal, "abort")) === calls) leaving.abort();
    await left;
  };
  const listener = await listenHttp2({
    ...onLoopback(),
    routes: (router) =>
      router.service(KvService, {
        set: () => finished.then(() => ({ revision: 7n })),
        get: (_, { signal }) => respondOnceLeft(signal).then(() => ({ found: true })),
        async *watch(_, { signal }) {
          await respondOnceLeft(signal);
          yield* Array.from({ length: messages ?? 0 }, () => ({}));
          await finished;
        },
      }),
  });
  onTestFinished(() => listener.close());
  const { client } = dial(listener.address.port);
  const write = client.set({}, OWN_STREAM).catch(String);
  const options = { ...OWN_STREAM, signal: leaving.signal };
  const call = () =>
    messages === undefined
      ? client.get({}, options)
      : client.watch({}, options)[Symbol.asyncIterator]().next();
  await Promise.allSettled(Array.from({ length: calls }, call));
  await Promise.all(ends);
  finishing.abort();
  expect(await write).toMatchObject({ revision: 7n });
});

const PROTO = { "content-type": "application/proto" };

test.each<[string, (stream: ServerHttp2Stream) => void, boolean]>([
  ["refuses it", (stream) => stream.close(constants.NGHTTP2_REFUSED_STREAM), true],
  ["cancels it", (stream) => stream.close(constants.NGHTTP2_CANCEL), false],
  ["closes it without a response", (stream) => stream.close(), false],
  [
    "resets it during the response",
    (stream) => {
      stream.respond(PROTO);
      stream.write(Buffer.from([8, 1]), () => setImmediate(() => stream.destroy(new Error("reset"))));
    },
    false,
  ],
])("a call is unavailable if the server %s", async (_, end, isUnsent) => {
  const server = createServer().on("stream", (stream) => {
    stream.on("error", () => {});
    stream.resume().on("end", () => setImmediate(end, stream));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  const { client, dialer } = dial((server.address() as AddressInfo).port);
  const error = await client.set({}, OWN_STREAM).catch((thrown: unknown) => thrown);
  expect(error).toMatchObject({ code: Code.Unavailable });
  expect(dialer.neverSent(error)).toBe(isUnsent);
});
