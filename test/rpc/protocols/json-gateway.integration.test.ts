// Programs and browsers that call the JSON gateway send all sorts of extra headers and fields.

import { connect } from "node:http2";
import { text } from "node:stream/consumers";
import { StructSchema } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, type ConnectRouter, type ServiceImpl } from "@connectrpc/connect";
import { describe, expect, onTestFinished, test } from "vitest";
import { Lease } from "../../../src/gen/etcd/rpc_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { http1OnSharedPort, listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { type InMemoryNodeOptions, inMemoryNode, settle } from "../calls/in-memory-node.js";
import { onLoopback } from "../support/loopback.js";
import { GATEWAY, openOnHttp1, openOnHttp2 } from "../support/protocols.js";

/** Large enough to be worth compressing. */
const VALUE = Buffer.alloc(4_096, "v");
const SERVED = { status: 200, response: { value: VALUE.toString("base64") }, keys: ["k"] };
const refused = (status: number, wording: string) => ({
  status,
  keys: [],
  response: expect.objectContaining({ message: expect.stringContaining(wording) }),
});

interface Case {
  readonly label: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: object;
  readonly expected: object;
}

const CASES: readonly Case[] = [
  {
    label: "accepts compressed responses, as most HTTP libraries do",
    headers: { "accept-encoding": "gzip, deflate, br" },
    expected: SERVED,
  },
  { label: "has a field of a later version", body: { key: "k", later: 1 }, expected: SERVED },
  {
    label: "has an invalid deadline",
    headers: { "grpc-timeout": "1week" },
    expected: refused(400, "1week"),
  },
  {
    label: "is too large",
    body: { key: "k".repeat(30_000) },
    expected: refused(429, "larger than configured readMaxBytes"),
  },
];

async function ask(http: "1.1" | "2", { headers, body = { key: "k" } }: Pick<Case, "headers" | "body">) {
  const keys: string[] = [];
  const options = {
    ...onLoopback(),
    gateway: GATEWAY,
    limits: { maxMessageBytes: 1_000, maxEnvelopeBytes: 1_000 },
    routes: (router: ConnectRouter) =>
      router.rpc(KvService.method.get, ({ key }) => {
        keys.push(key);
        return { value: VALUE };
      }),
  };
  const listener = await listenHttp2({ ...options, http1: http1OnSharedPort(options) });
  const { port } = listener.address;
  const session = http === "2" ? connect(`http://127.0.0.1:${port}`) : undefined;
  onTestFinished(async () => {
    session?.destroy();
    await listener.close();
  });
  const protocol = { path: "/json/get", type: "application/json" };
  const call =
    session === undefined ? openOnHttp1(port, protocol, headers) : openOnHttp2(session, protocol, headers);
  call.request.end(JSON.stringify(body));
  const { status, body: wording } = await call.response;
  const response: unknown = JSON.parse(await text(wording));
  return { status, response, keys };
}

test.each(CASES.flatMap((each) => (["1.1", "2"] as const).map((http) => ({ ...each, http }))))(
  "handles a request that $label, on HTTP/$http",
  async ({ http, expected, ...request }) => {
    expect(await ask(http, request)).toEqual(expected);
  },
);

// Browsers use HTTP/2 wherever there is TLS, and the HTTP/2 listener leaves this check to the gateway.
test.each([
  ["text/plain", false],
  ["application/x-www-form-urlencoded", false],
  ["text/plain; application/json", false],
  ["application/json-seq", false],
  ["application/json; charset=utf-8", true],
  ["Application/JSON", true],
])("a cross-origin %s request on HTTP/2 is served only if preflighted: %s", async (type, hasAsked) => {
  const headers = { "content-type": type, origin: "http://elsewhere" };
  expect(await ask("2", { headers })).toEqual(hasAsked ? SERVED : refused(403, "web pages"));
});

const GET = { path: "/json/get", type: "application/json" };
const WATCH = { ...GET, path: "/json/watch" };
const HEADERS = { "content-type": "application/json", "cache-control": "no-store" };

const nodeOf = (store: Partial<ServiceImpl<typeof KvService>>, options: InMemoryNodeOptions = {}) =>
  inMemoryNode({ routes: (router) => router.service(KvService, store), ...options });

describe("a unary call", () => {
  const echo = () => nodeOf({ get: ({ key }) => ({ value: Buffer.from(key), modRevision: 7n }) });

  test.each([
    ["one object", '{"key":"ü"}', '{"value":"w7w=","mod_revision":"7"}'],
    ["nothing", "", '{"mod_revision":"7"}'],
    ["only whitespace", " \r\n", '{"mod_revision":"7"}'],
  ])("a body of %s gets an uncacheable response with proto field names", async (_, sent, body) => {
    // This is curl's default content type.
    const call = echo().open({ ...GET, type: "application/x-www-form-urlencoded" });
    const headers = [{ ":status": "200", ...HEADERS, "content-length": `${body.length}` }];
    expect(await call.finish(sent)).toMatchObject({ headers, body });
  });

  test.each(["7587862072907194123", "9223372036854775807", "-9007199254740993"])(
    "keeps every digit of the JSON number %s",
    async (id) => {
      const { leaseGrant } = Lease.method;
      const { open } = inMemoryNode({
        gateway: new Map([[GET.path, leaseGrant]]),
        routes: (router) => router.rpc(leaseGrant, ({ ID }) => ({ ID })),
      });
      const { body } = await open(GET).finish(`{"note":"\\" ${id}","ID":${id}}`);
      expect(body).toBe(`{"ID":"${id}"}`);
    },
  );

  test("keeps a large number in a google.protobuf.Struct numeric", async () => {
    const method = { ...KvService.method.get, input: StructSchema, output: StructSchema };
    const { open } = inMemoryNode({ routes: (router) => router.rpc(method, (request) => request) });
    expect((await open(GET).finish('{"a":9007199254740994}')).body).toBe('{"a":9007199254740994}');
  });

  test("accepts requests and responses as large as other protocols do", async () => {
    const key = "k".repeat(99_000);
    const { open } = nodeOf(
      { get: ({ key }) => ({ value: Buffer.from(key) }) },
      { maxResponseBytes: 200_000 },
    );
    const { body } = await open(GET).finish(JSON.stringify({ key }));
    expect(JSON.parse(body)).toMatchObject({ value: btoa(key) });
  });

  test.each(['{"key":7}', '{"key"}', "}", "key=k"])(
    "rejects the body %s as an invalid argument",
    async (sent) => {
      const { open, logger } = echo();
      const { headers, body } = await open(GET).finish(sent);
      expect([headers[0]?.[":status"], JSON.parse(body).code]).toEqual(["400", Code.InvalidArgument]);
      expect(logger.lines).toEqual([]);
    },
  );

  test.each(["GET", "PUT", "DELETE"])("responds to %s with 405 and the allowed method", async (method) => {
    expect(await echo().open(GET, { ":method": method }).finish()).toMatchObject({
      headers: [{ ":status": "405", allow: "POST" }],
      body: '{"error":"only POST is served here"}',
    });
  });

  test("an asynchronous guard rejects a call before its body is complete", async () => {
    const guard = () => Promise.reject(new ConnectError("unknown caller", Code.Unauthenticated));
    const { stream, received } = nodeOf({}, { guard }).open(GET);
    stream.take(Buffer.from("{"));
    await settle();
    expect(received.headers).toMatchObject([{ ":status": "401" }]);
  });

  test("logs an unexpected error from outside the handler", async () => {
    const { open, logger } = nodeOf({}, { guard: () => Promise.reject(new Error("a bug")) });
    expect((await open(GET).finish("{}")).headers).toMatchObject([{ ":status": "500" }]);
    expect(logger.lines).toMatchObject([{ level: "warn", fields: { error: "a bug" } }]);
  });
});

describe("a stream", () => {
  test.each([0, 2])("writes one line for each of %i responses", async (count) => {
    const { open } = nodeOf({
      async *watch() {
        for (let nth = 1; nth <= count; nth += 1) yield { revision: BigInt(nth) };
      },
    });
    const lines = ['{"result":{"revision":"1"}}\n', '{"result":{"revision":"2"}}\n'];
    expect(await open(WATCH).finish('{"of a later version":1}')).toMatchObject({
      headers: [{ ":status": "200", ...HEADERS }],
      body: lines.slice(0, count).join(""),
    });
  });

  test("rejects a cross-origin request that needs no preflight", async () => {
    const call = nodeOf({}).open({ ...WATCH, type: "text/plain" }, { origin: "http://elsewhere" });
    expect((await call.finish("{}")).headers).toMatchObject([{ ":status": "403" }]);
  });

  test("reports a failure before the first response in the HTTP status", async () => {
    const { headers } = await nodeOf({}).open(WATCH).finish("{}");
    expect(headers).toMatchObject([{ ":status": "501" }]);
  });

  test("responds to each streamed request as soon as it is complete", async () => {
    const { leaseKeepAlive } = Lease.method;
    const { open } = inMemoryNode({
      gateway: new Map([[WATCH.path, leaseKeepAlive]]),
      routes: (router) =>
        router.rpc(leaseKeepAlive, async function* (requests) {
          for await (const { ID } of requests) yield { ID };
        }),
    });
    const { stream, received, finish } = open(WATCH);
    stream.take(Buffer.from('{"ID":1}{"ID"'));
    await expect.poll(() => received.body, { interval: 1 }).toBe('{"result":{"ID":"1"}}\n');
    expect((await finish(":2}")).body).toBe('{"result":{"ID":"1"}}\n{"result":{"ID":"2"}}\n');
  });

  test.each(["resumes reading", "leaves"])("applies backpressure until a stalled client %s", async (does) => {
    const MANY = 30;
    const events = [{ entry: { value: Buffer.alloc(30_000) } }];
    const made = { count: 0, isOver: false };
    const { open } = nodeOf({
      async *watch() {
        try {
          for (; made.count < MANY; made.count += 1) yield { events };
        } finally {
          made.isOver = true;
        }
      },
    });
    const { stream, finish, widen } = open(WATCH, {}, 0);
    const ended = finish("{}");
    await settle();
    expect(made.count).toBeLessThan(MANY / 2);
    if (does === "leaves") stream.close();
    else {
      widen(Number.POSITIVE_INFINITY);
      expect((await ended).body.match(/\n/g)).toHaveLength(MANY);
    }
    await expect.poll(() => made.isOver, { interval: 1 }).toBe(true);
  });
});
