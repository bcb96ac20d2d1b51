// Calls in plain JSON come from programs and browsers that send all sorts of headers and fields unasked.

import { connect } from "node:http2";
import { text } from "node:stream/consumers";
import type { ConnectRouter } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { KvService } from "../../../src/gen/service_pb.js";
import { http1OnSharedPort } from "../../../src/transport/listeners/http1-server.js";
import { listenHttp2 } from "../../../src/transport/listeners/http2-server.js";
import { RecordingLogger } from "../support/doubles.js";
import { GATEWAY, openOnHttp1, openOnHttp2 } from "../support/ways.js";

/** Large enough to be worth compressing. */
const VALUE = Buffer.alloc(4_096, "v");
const SERVED = { status: 200, answer: { value: VALUE.toString("base64") }, keys: ["k"] };
const refused = (status: number, words: string) => ({
  ...{ status, keys: [] },
  answer: expect.objectContaining({ message: expect.stringContaining(words) }),
});

interface Case {
  readonly what: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: object;
  readonly expected: object;
}

const CASES: readonly Case[] = [
  {
    what: "accepts compressed answers, as most HTTP libraries do",
    ...{ headers: { "accept-encoding": "gzip, deflate, br" }, expected: SERVED },
  },
  { what: "has a field of a later version", body: { key: "k", later: 1 }, expected: SERVED },
  {
    what: "has a deadline that is none",
    ...{ headers: { "grpc-timeout": "1week" }, expected: refused(400, "1week") },
  },
  {
    what: "is too large",
    ...{ body: { key: "k".repeat(30_000) }, expected: refused(429, "the request has more than") },
  },
];

async function ask(http: "1.1" | "2", { headers, body = { key: "k" } }: Pick<Case, "headers" | "body">) {
  const keys: string[] = [];
  const options = {
    ...{ host: "127.0.0.1", port: 0, logger: new RecordingLogger(), shutdownGraceMs: 20, gateway: GATEWAY },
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
  const way = { path: "/json/get", type: "application/json" };
  const call = session === undefined ? openOnHttp1(port, way, headers) : openOnHttp2(session, way, headers);
  call.request.end(JSON.stringify(body));
  const { status, body: said } = await call.answer;
  const answer: unknown = JSON.parse(await text(said));
  return { status, answer, keys };
}

test.each(CASES.flatMap((each) => (["1.1", "2"] as const).map((http) => ({ ...each, http }))))(
  "a request that $what, on HTTP/$http",
  async ({ http, expected, ...request }) => {
    expect(await ask(http, request)).toEqual(expected);
  },
);

// Browsers speak HTTP/2 wherever there is TLS, and its listener leaves this check to the gateway.
test.each([
  ["text/plain", false],
  ["application/x-www-form-urlencoded", false],
  ["text/plain; application/json", false],
  ["application/json; charset=utf-8", true],
])("a web page sends %s on HTTP/2, for which its browser has asked first: %s", async (type, hasAsked) => {
  const headers = { "content-type": type, origin: "http://elsewhere" };
  expect(await ask("2", { headers })).toEqual(hasAsked ? SERVED : refused(403, "web pages"));
});
