// A call on a stream of its own ends cleanly, and takes no other call with it.

import { once, setMaxListeners } from "node:events";
import {
  constants,
  createServer,
  type IncomingHttpHeaders,
  type OutgoingHttpHeaders,
  type ServerHttp2Stream,
} from "node:http2";
import type { AddressInfo } from "node:net";
import {
  Code,
  type ConnectError,
  createClient,
  createContextValues,
  type Transport,
} from "@connectrpc/connect";
import { createConnectTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { DEFAULT_TRANSPORT_LIMITS, maxRequestBytes } from "../../../src/raft/transport/limits.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { NEEDS_RESPONSE_HEADERS } from "../../../src/rpc/dialing/peer-dialer.js";
import { Topics } from "../../server/services/own-service.js";
import { dialerOf } from "../../support/client.js";
import { gate } from "../../support/gate.js";
import { onLoopback } from "../support/loopback.js";

const MIB = 1024 * 1024;
const OWN_STREAM = { contextValues: createContextValues().set(NEEDS_RESPONSE_HEADERS, true) };

function dial(port: number) {
  // Both ends share this process, so a stall of the machine must not count as a frozen peer.
  const dialer = dialerOf({ limits: { pingTimeoutMs: 60_000, closeGraceMs: 50 } });
  const transport = dialer.dial(`127.0.0.1:${port}`);
  return { dialer, transport, client: createClient(KvService, transport) };
}

// Node.js counts some frames that arrive for cancelled streams, and closes the connection if they are too many.
test.each([
  { what: "a busy stream", calls: 1, messages: 12_000 },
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

test.each([60_000.5, 30 * 86_400_000, Number.POSITIVE_INFINITY])(
  "calls succeed with a timeout of %d ms",
  async (timeoutMs) => {
    const listener = await listenHttp2({
      ...onLoopback(),
      routes: (router) =>
        router.service(KvService, {
          get: () => ({ found: true }),
          async *watch() {
            yield { revision: 7n };
          },
        }),
    });
    onTestFinished(() => listener.close());
    const { client } = dial(listener.address.port);
    expect(await client.get({}, { ...OWN_STREAM, timeoutMs })).toMatchObject({ found: true });
    const revisions: bigint[] = [];
    for await (const { revision } of client.watch({}, { timeoutMs })) revisions.push(revision);
    expect(revisions).toEqual([7n]);
  },
);

const PROTO = { "content-type": "application/proto" };
const SIZE_LIMITS = { maxMessageBytes: MIB, maxEnvelopeBytes: MIB };
const MAX_BYTES = maxRequestBytes({ ...DEFAULT_TRANSPORT_LIMITS, ...SIZE_LIMITS });
const JSON_TYPE = { "content-type": "application/json" };

/** Starts a server that calls `respond` for each complete request, and returns its port. */
async function serveStreams(
  respond: (stream: ServerHttp2Stream, request: IncomingHttpHeaders) => void,
): Promise<number> {
  const server = createServer().on("stream", (stream: ServerHttp2Stream, request: IncomingHttpHeaders) => {
    stream.on("error", () => {});
    stream.resume().on("end", () => setImmediate(respond, stream, request));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  return (server.address() as AddressInfo).port;
}

test.each<{ what: string; head?: OutgoingHttpHeaders; body?: string; value?: string; timeoutMs?: number }>([
  {
    what: "a message, headers and trailers",
    head: { ...PROTO, own: "1", "trailer-own": "2", "set-cookie": ["a=1", "b=2"] },
    body: "\n\x02ok",
  },
  { what: "an empty message", head: PROTO },
  { what: "a message in several frames", head: PROTO, body: `\n\xa0\x9c\x01${"x".repeat(20_000)}` },
  { what: "a malformed message", head: PROTO, body: "\n\x09ok" },
  {
    what: "an error with metadata",
    head: { ...JSON_TYPE, ":status": 404, own: "1", "trailer-own": "2" },
    body: '{"code":"not_found","message":"none"}',
  },
  { what: "a malformed error", head: { ...JSON_TYPE, ":status": 503 }, body: "{" },
  { what: "a proxy's page", head: { "content-type": "text/html", ":status": 502 }, body: "<p>" },
  { what: "another content type", head: JSON_TYPE, body: "{}" },
  { what: "a compressed message", head: { ...PROTO, "content-encoding": "zstd" }, body: "\n\x02ok" },
  { what: "a response above the limit", head: PROTO, body: "x".repeat(MAX_BYTES + 1) },
  {
    what: "an announced response above the limit",
    head: { ...PROTO, "content-length": MAX_BYTES + 1 },
    body: "x".repeat(MAX_BYTES + 1),
  },
  { what: "a request above the limit", value: "x".repeat(MAX_BYTES) },
  { what: "no response within the timeout", timeoutMs: 20 },
])(
  "a unary call with $what ends as it does with connect-node",
  async ({ head, body = "", value = "", timeoutMs = 60_000 }) => {
    const port = await serveStreams((stream, request) => {
      if (head === undefined) return;
      const names = ["content-type", "connect-protocol-version", "connect-timeout-ms", "user-agent", "own"];
      stream.respond({ ...head, date: "today", request: names.map((name) => request[name]).join() });
      stream.end(Buffer.from(body, "latin1"));
    });
    const baseUrl = `http://127.0.0.1:${port}`;
    const sessionManager = new Http2SessionManager(baseUrl);
    onTestFinished(() => sessionManager.abort());
    const limits = { readMaxBytes: MAX_BYTES, writeMaxBytes: MAX_BYTES, acceptCompression: [] };
    const stock = createConnectTransport({ baseUrl, httpVersion: "2", sessionManager, ...limits });
    const ours = dialerOf({
      limits: { pingTimeoutMs: 60_000, closeGraceMs: 50, ...SIZE_LIMITS },
    });
    const outcomeOn = (transport: Transport): Promise<object> =>
      transport.unary(Topics.method.create, undefined, timeoutMs, { Own: "0" }, { value }).then(
        ({ message, header, trailer }) => ({ message, header: [...header], trailer: [...trailer] }),
        (error: ConnectError) => ({ message: error.message, metadata: [...error.metadata] }),
      );
    expect(await outcomeOn(ours.dial(`127.0.0.1:${port}`))).toEqual(await outcomeOn(stock));
  },
);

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
  const { client, dialer } = dial(await serveStreams(end));
  const error = await client.set({}, OWN_STREAM).catch((thrown: unknown) => thrown);
  expect(error).toMatchObject({ code: Code.Unavailable });
  expect(dialer.neverSent(error)).toBe(isUnsent);
});

test("slow uploads neither block other calls nor exceed the memory budget", async () => {
  const [UPLOADS, CHUNKS] = [30, 100];
  const { opened: released, open: release } = gate();
  const listener = await listenHttp2({
    ...onLoopback(),
    // The windows of all uploads together are twice the budget.
    limits: {
      streamWindowBytes: MIB,
      sessionWindowBytes: 4 * MIB,
      maxCallMemoryBytes: 15 * MIB,
      maxMessageBytes: MIB,
      maxEnvelopeBytes: MIB,
    },
    routes: (router) =>
      router.service(Topics, {
        create: () => ({ value: "passed" }),
        upload: async (chunks) => {
          await released;
          let count = 0;
          for await (const _ of chunks) count += 1;
          return { value: `${count}` };
        },
      }),
  });
  onTestFinished(() => listener.close());
  const client = createClient(Topics, dial(listener.address.port).transport);
  let sent = 0;
  async function* chunks() {
    for (let count = 0; count < CHUNKS; count += 1, sent += 1) yield { value: "x".repeat(12_000) };
  }
  const uploads = Promise.all(Array.from({ length: UPLOADS }, () => client.upload(chunks())));
  // Flow control has stopped the uploads once several calls pass without a further chunk.
  for (let before = -1; before !== sent;) {
    before = sent;
    for (const _ of [1, 2, 3]) expect((await client.create({})).value).toBe("passed");
  }
  release();
  expect((await uploads).map(({ value }) => value)).toEqual(Array(UPLOADS).fill(`${CHUNKS}`));
});
