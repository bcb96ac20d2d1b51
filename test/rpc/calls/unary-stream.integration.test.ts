// The pipeline and connect-node's adapter get the same requests, valid and malformed, and must send the same status, headers, body and
// trailers.

import { EventEmitter, once } from "node:events";
import { type ClientHttp2Session, connect, createServer, type IncomingHttpHeaders } from "node:http2";
import type { AddressInfo } from "node:net";
import { brotliCompressSync, gzipSync } from "node:zlib";
import { create, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, type ConnectRouter } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { beforeAll, describe, expect, it } from "vitest";
import { ErrorDetailSchema } from "../../../src/gen/raftnode/common_pb.js";
import { GetRequestSchema, KvService, WatchRequestSchema } from "../../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import type { Http2Listener } from "../../../src/rpc/listeners/http2-server.js";
import { framed } from "../../../src/rpc/wire/message-frames.js";
import { onLoopback } from "../support/loopback.js";

const MAX_BYTES = 2_000;
let listener: Http2Listener;
let sessions: { ours: ClientHttp2Session; stock: ClientHttp2Session };

/** Emits "call" with the signal of each waiting call. */
const waiting = new EventEmitter();

function routes(router: ConnectRouter): void {
  router.service(
    KvService,
    {
      get: async (request, context) => {
        switch (request.key) {
          case "refused":
            throw new ConnectError("grüße: no", Code.FailedPrecondition, { "x-meta": "a" }, [
              { desc: ErrorDetailSchema, value: { reason: "notLeader", leaderId: 3n } },
            ]);
          case "relayed":
            // A Connect client throws errors like this, with the headers of the response that it received.
            throw new ConnectError("no", Code.NotFound, {
              "content-type": "application/json",
              "content-length": "3",
            });
          case "unexpected":
            throw new Error("secret");
          case "headers":
            context.responseHeader.set("x-header", context.requestHeader.get("x-request") ?? "none");
            context.responseTrailer.set("x-trailer", `${context.protocolName} ${context.method.name}`);
            return { found: true };
          case "headers, and refused":
            context.responseHeader.set("x-header", "a");
            context.responseTrailer.set("x-trailer", "b");
            throw new ConnectError("no", Code.NotFound, { "x-meta": "c" });
          case "unfit":
            // HTTP/2 forbids connection-specific headers.
            context.responseHeader.set("keep-alive", "1");
            return { found: true };
          case "waits":
            waiting.emit("call", context.signal);
            if (!context.signal.aborted) await once(context.signal, "abort");
            throw context.signal.reason;
          case "large":
            return { value: new Uint8Array(MAX_BYTES + 1) };
          default:
            return { found: true, value: new TextEncoder().encode(request.key), version: 7n };
        }
      },
      async *watch({ previousValues }, { responseHeader, responseTrailer, protocolName }) {
        responseHeader.set("x-header", protocolName);
        yield { revision: 1n };
        responseTrailer.set("x-trailer", "b");
        if (previousValues) throw new ConnectError("no", Code.NotFound, { "x-meta": "c" });
        yield { revision: 2n };
      },
    },
    { readMaxBytes: MAX_BYTES, writeMaxBytes: MAX_BYTES },
  );
  router.service(
    RaftMetricsService,
    { leader: () => ({ leaderId: 1n }) },
    { interceptors: [(next) => next] },
  );
}

beforeAll(async () => {
  listener = await listenHttp2({
    ...onLoopback(),
    routes,
  });
  const stock = createServer(connectNodeAdapter({ routes }));
  await new Promise<void>((resolve) => stock.listen(0, "127.0.0.1", () => resolve()));
  sessions = {
    ours: connect(`http://127.0.0.1:${listener.address.port}`),
    stock: connect(`http://127.0.0.1:${(stock.address() as AddressInfo).port}`),
  };
  return async () => {
    sessions.ours.destroy();
    sessions.stock.destroy();
    await listener.close();
    await new Promise<void>((resolve) => stock.close(() => resolve()));
  };
});

interface Reply {
  readonly headers: Record<string, unknown>;
  readonly trailers: Record<string, unknown>;
  readonly body: string;
}

function plain(headers: IncomingHttpHeaders): Record<string, unknown> {
  const result: Record<string, unknown> = { ...headers };
  for (const name of [
    "date",
    "content-length",
    "accept-encoding",
    "grpc-accept-encoding",
    "grpc-encoding",
    "x-accel-buffering",
  ])
    delete result[name];
  // We escape as gRPC specifies, while connect-node escapes as for a URL. See grpc-message.integration.test.ts.
  if (typeof result["grpc-message"] === "string") {
    result["grpc-message"] = withoutSize(decodeURIComponent(result["grpc-message"]));
  }
  if (isAboutSize(result["grpc-message"])) delete result["grpc-status-details-bin"];
  return result;
}

/** Only we add a detail to such an error. failure-table.test.ts checks it. */
function isAboutSize(message: unknown): boolean {
  return String(message).includes("is larger than configured");
}

function plainJson(text: string): string {
  const body = JSON.parse(text);
  return withoutSize(JSON.stringify(isAboutSize(body.message) ? { ...body, details: undefined } : body));
}

/** Removes the size from the error, because whether a server knows it depends on how the message arrived. */
function withoutSize(message: string): string {
  return message.replace(/message size \d+ is/, "message size is");
}

function exchange(
  session: ClientHttp2Session,
  headers: Record<string, string>,
  body: Uint8Array,
): Promise<Reply> {
  return new Promise((resolve, reject) => {
    const stream = session.request({ ":method": "POST", ":path": "/raftnode.v1.KvService/Get", ...headers });
    let responded: IncomingHttpHeaders = {};
    let trailers: IncomingHttpHeaders = {};
    const chunks: Buffer[] = [];
    stream.on("response", (received) => {
      responded = received;
    });
    stream.on("trailers", (received) => {
      trailers = received;
    });
    stream.on("data", (chunk: Buffer) => chunks.push(chunk));
    stream.on("error", reject);
    stream.on("close", () => {
      const text = Buffer.concat(chunks);
      const isJson = String(responded["content-type"]).includes("json");
      resolve({
        headers: plain(responded),
        trailers: plain(trailers),
        body: isJson ? plainJson(text.toString()) : text.toString("hex"),
      });
    });
    if (!stream.writableEnded) stream.end(body);
  });
}

function request(key: string): Uint8Array {
  return toBinary(GetRequestSchema, create(GetRequestSchema, { key }));
}

const CONNECT = { "content-type": "application/proto", "connect-protocol-version": "1" };
const GRPC = { "content-type": "application/grpc+proto", te: "trailers" };
const JSON_TYPE = { "content-type": "application/json" };

interface Case {
  readonly title: string;
  readonly headers: Record<string, string>;
  readonly body: Uint8Array;
}

const KEYS = ["a", "", "refused", "unexpected", "headers", "headers, and refused", "large"];
const WATCH = { ":path": "/raftnode.v1.KvService/Watch" };
const watchRequest = (previousValues: boolean): Uint8Array =>
  framed(toBinary(WatchRequestSchema, create(WatchRequestSchema, { previousValues })));
const NOTHING = new Uint8Array(0);
const get = (title: string, query: string): Case => ({
  title,
  headers: { ":method": "GET", ":path": `/raftnode.v1.KvService/Get?${query}` },
  body: NOTHING,
});
const base64 = (bytes: Uint8Array): string => Buffer.from(bytes).toString("base64url");

const CASES: readonly Case[] = [
  ...["application/grpc", "application/grpc-web+proto", "application/connect+proto"].flatMap((type) => {
    const headers = { ...WATCH, "content-type": type };
    return [
      { title: `a stream in ${type}`, headers, body: watchRequest(false) },
      { title: `a stream in ${type} that fails`, headers, body: watchRequest(true) },
    ];
  }),
  { title: "a stream without a request", headers: { ...GRPC, ...WATCH }, body: NOTHING },
  {
    title: "a stream with the content type of a unary call",
    headers: { ...CONNECT, ...WATCH },
    body: NOTHING,
  },
  get("GET in JSON", `encoding=json&message=${encodeURIComponent('{"key":"a"}')}`),
  get("GET in base64", `encoding=proto&base64=1&message=${base64(request("a"))}`),
  get("compressed GET", `encoding=proto&base64=1&compression=gzip&message=${base64(gzipSync(request("a")))}`),
  get("GET without an encoding", "message="),
  ...KEYS.map((key) => ({
    title: `Connect, ${key || "an empty message"}`,
    headers: CONNECT,
    body: request(key),
  })),
  ...KEYS.map((key) => ({
    title: `gRPC, ${key || "an empty message"}`,
    headers: GRPC,
    body: framed(request(key)),
  })),
  { title: "an error of another server", headers: CONNECT, body: request("relayed") },
  { title: "request headers", headers: { ...CONNECT, "x-request": "seen" }, body: request("headers") },
  {
    title: "gRPC request headers",
    headers: { ...GRPC, "x-request": "seen" },
    body: framed(request("headers")),
  },
  {
    title: "gRPC without +proto",
    headers: { ...GRPC, "content-type": "application/grpc" },
    body: framed(request("a")),
  },
  { title: "no protocol version", headers: { "content-type": "application/proto" }, body: request("a") },
  {
    title: "a wrong protocol version",
    headers: { ...CONNECT, "connect-protocol-version": "9" },
    body: request("a"),
  },
  { title: "JSON", headers: JSON_TYPE, body: Buffer.from('{"key":"a"}') },
  { title: "malformed JSON", headers: JSON_TYPE, body: Buffer.from('{"key":') },
  { title: "a gRPC body without a message", headers: GRPC, body: new Uint8Array(0) },
  { title: "a truncated gRPC frame", headers: GRPC, body: framed(request("a")).subarray(0, 6) },
  { title: "a truncated gRPC prefix", headers: GRPC, body: framed(request("a")).subarray(0, 3) },
  {
    title: "two gRPC messages",
    headers: GRPC,
    body: Buffer.concat([framed(request("a")), framed(request("a"))]),
  },
  { title: "a compressed gRPC frame without an encoding", headers: GRPC, body: framed(request("a"), 1) },
  {
    title: "gzip over gRPC",
    headers: { ...GRPC, "grpc-encoding": "gzip" },
    body: framed(gzipSync(request("a")), 1),
  },
  { title: "gzip", headers: { ...CONNECT, "content-encoding": "gzip" }, body: gzipSync(request("a")) },
  {
    title: "Brotli",
    headers: { ...CONNECT, "content-encoding": "br" },
    body: brotliCompressSync(request("a")),
  },
  { title: "an unknown compression", headers: { ...CONNECT, "content-encoding": "zip" }, body: request("a") },
  {
    title: "an unknown compression over gRPC",
    headers: { ...GRPC, "grpc-encoding": "zip" },
    body: framed(request("a")),
  },
  {
    title: "a deadline that is met",
    headers: { ...CONNECT, "connect-timeout-ms": "9000" },
    body: request("a"),
  },
  {
    title: "an exceeded deadline",
    headers: { ...CONNECT, "connect-timeout-ms": "20" },
    body: request("waits"),
  },
  {
    title: "an exceeded gRPC deadline",
    headers: { ...GRPC, "grpc-timeout": "20m" },
    body: framed(request("waits")),
  },
  {
    title: "a non-numeric deadline",
    headers: { ...CONNECT, "connect-timeout-ms": "soon" },
    body: request("a"),
  },
  {
    title: "an invalid gRPC deadline",
    headers: { ...GRPC, "grpc-timeout": "1week" },
    body: framed(request("a")),
  },
  { title: "a message at the limit", headers: CONNECT, body: request("k".repeat(MAX_BYTES - 3)) },
  { title: "a gRPC message at the limit", headers: GRPC, body: framed(request("k".repeat(MAX_BYTES - 3))) },
  { title: "a message just beyond the limit", headers: CONNECT, body: request("k".repeat(MAX_BYTES - 2)) },
  {
    title: "a gRPC message just beyond the limit",
    headers: GRPC,
    body: framed(request("k".repeat(MAX_BYTES - 2))),
  },
  { title: "an unknown content type", headers: { "content-type": "text/plain" }, body: request("a") },
  { title: "no content type", headers: {}, body: request("a") },
  {
    title: "gRPC-web",
    headers: { "content-type": "application/grpc-web+proto" },
    body: framed(request("a")),
  },
  { title: "PUT", headers: { ...CONNECT, ":method": "PUT" }, body: request("a") },
  {
    title: "a method that is not implemented",
    headers: { ...CONNECT, ":path": "/raftnode.v1.KvService/Set" },
    body: request("a"),
  },
  {
    title: "a service behind an interceptor",
    headers: { ...CONNECT, ":path": "/raftnode.v1.RaftMetricsService/Leader" },
    body: new Uint8Array(0),
  },
  {
    title: "a query on the path",
    headers: { ...CONNECT, ":path": "/raftnode.v1.KvService/Get?x=1" },
    body: request("a"),
  },
];

describe("a call on its own stream", () => {
  it.each(CASES)("gets the same response as from connect-node: $title", async ({ headers, body }) => {
    const [ours, theirs] = [
      await exchange(sessions.ours, headers, body),
      await exchange(sessions.stock, headers, body),
    ];
    // Newer versions of connect-node report a truncated request as `Internal`. Our code is the same with every version.
    if (String(theirs.trailers["grpc-message"]).endsWith("incomplete envelope"))
      theirs.trailers["grpc-status"] = String(Code.InvalidArgument);
    // connect-node sends a gRPC error after separate headers, which keeps clients from retrying. We do so only for a handler's own.
    const isGrpcError = theirs.body === "" && (theirs.trailers["grpc-status"] ?? "0") !== "0";
    const trailersOnly = { ...theirs, headers: { ...theirs.headers, ...theirs.trailers }, trailers: {} };
    expect(ours).toEqual(isGrpcError && !("x-header" in theirs.headers) ? trailersOnly : theirs);
    expect(Number(ours.headers[":status"])).toBeGreaterThan(0);
  });

  it("rejects a far oversized body without reading all of it, unlike connect-node", async () => {
    const huge = request("k".repeat(10_000_000));
    const connect = await exchange(sessions.ours, CONNECT, huge);
    expect(connect.headers[":status"]).toBe(429);
    expect(connect.body).toMatch(/resource_exhausted.*readMaxBytes/);
    const grpc = await exchange(sessions.ours, GRPC, framed(huge));
    expect(grpc.headers).toMatchObject({ "grpc-status": "8" });
    const json = await exchange(sessions.ours, JSON_TYPE, Buffer.from(`{"key":"${"k".repeat(10_000_000)}"}`));
    expect(json.headers[":status"]).toBe(429);
  });

  it("rejects a malformed binary message as an invalid argument", async () => {
    const none = new Uint8Array([0xff, 0xff]);
    const connect = await exchange(sessions.ours, CONNECT, none);
    expect(connect.headers[":status"]).toBe(400);
    expect(connect.body).toMatch(/invalid_argument.*not a valid raftnode\.v1\.GetRequest/);
    const grpc = await exchange(sessions.ours, GRPC, framed(none));
    expect(grpc.headers).toMatchObject({ "grpc-status": "3" });
  });
});
