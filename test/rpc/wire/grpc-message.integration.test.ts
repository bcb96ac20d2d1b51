// Error messages reach common clients intact over real HTTP/2, for unary, streaming, compressed and gRPC-web calls.

import { once } from "node:events";
import { connect } from "node:http2";
import { gzipSync } from "node:zlib";
import { create, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, createClient, type Transport } from "@connectrpc/connect";
import { trailerParse } from "@connectrpc/connect/protocol-grpc-web";
import {
  createConnectTransport,
  createGrpcTransport,
  createGrpcWebTransport,
} from "@connectrpc/connect-node";
import { Client, credentials, type ServiceError } from "@grpc/grpc-js";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { GetRequestSchema, KvService, WatchRequestSchema } from "../../../src/gen/raftnode/kv_pb.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import type { Http2Listener } from "../../../src/rpc/listeners/http2-server.js";
import { FRAME_PREFIX_BYTES, framed } from "../../../src/rpc/wire/message-frames.js";
import { onLoopback } from "../support/loopback.js";

const PLAIN = 'key "a/b" is empty: give 1 to 1,024 bytes & more (#2; ~50 + 1 = $51)?';
const TEXTS = [PLAIN, "100% of %3A and %", "Schlüssel 🚀 – größer", "one line\nand another\r\n\tindented"];

let server: Http2Listener;
let address = "";

beforeAll(async () => {
  const fail = (key: string): never => {
    throw new ConnectError(key, Code.InvalidArgument);
  };
  server = await listenHttp2({
    ...onLoopback(),
    routes: (router) =>
      router.service(KvService, {
        get: ({ key }) => fail(key),
        watch: async function* ({ range }) {
          yield {};
          fail(range?.range.case === "key" ? range.range.value : "no key");
        },
      }),
  });
  address = `127.0.0.1:${server.address.port}`;
});

afterAll(() => server.close());

const TRANSPORTS: readonly (readonly [string, (baseUrl: string) => Transport])[] = [
  ["Connect", (baseUrl) => createConnectTransport({ baseUrl, httpVersion: "2" })],
  ["gRPC", (baseUrl) => createGrpcTransport({ baseUrl })],
  ["gRPC-web", (baseUrl) => createGrpcWebTransport({ baseUrl, httpVersion: "2" })],
];

describe.each(TEXTS)("the error message %j", (text) => {
  test.each(TRANSPORTS)("reaches connect-node intact over %s", async (_protocol, open) => {
    const client = createClient(KvService, open(`http://${address}`));
    const range = { range: { case: "key", value: text } } as const;
    const failures = [
      () => client.get({ key: text }),
      async () => {
        for await (const _ of client.watch({ range }));
      },
    ];
    for (const fail of failures) {
      const error = ConnectError.from(await fail().catch((thrown: unknown) => thrown));
      expect(error).toMatchObject({ code: Code.InvalidArgument, rawMessage: text });
    }
  });

  test("reaches grpc-js intact", async () => {
    const client = new Client(address, credentials.createInsecure());
    const request = Buffer.from(toBinary(GetRequestSchema, create(GetRequestSchema, { key: text })));
    const same = (bytes: Buffer): Buffer => bytes;
    const error = await new Promise<ServiceError | null>((resolve) => {
      client.makeUnaryRequest("/raftnode.v1.KvService/Get", same, same, request, resolve);
    });
    client.close();
    expect(error?.details).toBe(text);
  });
});

const getRequest = (key: string) => toBinary(GetRequestSchema, create(GetRequestSchema, { key }));
const watchRequest = (key: string) =>
  toBinary(WatchRequestSchema, create(WatchRequestSchema, { range: { range: { case: "key", value: key } } }));

const CALLS: readonly (readonly [string, Record<string, string>, typeof getRequest])[] = [
  ["gRPC", { ":path": "Get", "content-type": "application/grpc+proto" }, getRequest],
  ["a gRPC stream", { ":path": "Watch", "content-type": "application/grpc+proto" }, watchRequest],
  [
    "compressed gRPC",
    { ":path": "Get", "content-type": "application/grpc+proto", "grpc-encoding": "gzip" },
    getRequest,
  ],
  ["gRPC-web", { ":path": "Get", "content-type": "application/grpc-web+proto" }, getRequest],
];

test.each(CALLS)("escapes only the characters that gRPC requires: %s", async (_name, headers, requestOf) => {
  const session = connect(`http://${address}`);
  const isCompressed = "grpc-encoding" in headers;
  const path = `/raftnode.v1.KvService/${headers[":path"]}`;
  const sent = async (key: string): Promise<unknown> => {
    const plain = requestOf(key);
    const message = isCompressed ? gzipSync(plain) : plain;
    const frame = framed(message, isCompressed ? 1 : 0);
    const stream = session.request({ ":method": "POST", ...headers, ":path": path });
    let trailers: Record<string, unknown> = {};
    // An error before the first message has only one block of headers.
    for (const event of ["response", "trailers"]) {
      stream.on(event, (received) => {
        trailers = received;
      });
    }
    const chunks: Buffer[] = [];
    stream.on("data", (chunk: Buffer) => chunks.push(chunk));
    stream.end(frame);
    await once(stream, "close");
    const body = Buffer.concat(chunks).subarray(FRAME_PREFIX_BYTES);
    return trailers["grpc-message"] ?? trailerParse(body).get("grpc-message");
  };
  expect(await sent(PLAIN)).toBe(PLAIN);
  expect(await sent("5 %: größer\n")).toBe("5 %25: gr%C3%B6%C3%9Fer%0A");
  expect(await sent("\x1f ~\x7f🚀")).toBe("%1F ~%7F%F0%9F%9A%80");
  session.close();
});
