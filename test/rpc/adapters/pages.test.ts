// Requests that match no route go unchanged to the page handler, or are rejected with a reason.

import type { IncomingMessage, ServerResponse } from "node:http";
import { constants } from "node:http2";
import type { Writable } from "node:stream";
import { text } from "node:stream/consumers";
import { endStreamFlag, endStreamFromJson } from "@connectrpc/connect/protocol-connect";
import { describe, expect, test } from "vitest";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { connectionOfRequest } from "../../../src/rpc/adapters/pages.js";
import { FrameReader } from "../../../src/rpc/wire/message-frames.js";
import { CALLER, inMemoryNode, textOf } from "../calls/in-memory-node.js";

const PAGE = { path: "/page?a=1", type: "text/plain" };
const GET = "/raftnode.v1.KvService/Get";
const TEXT = "text/plain; charset=utf-8";

test.each([
  [{}, "node"],
  [{ host: "own.name" }, "own.name"],
])("a page handler gets the whole request and sends its whole response: %j", async (shown, host) => {
  const asked: unknown[] = [];
  const { open } = inMemoryNode({
    fallback: async (request, response) => {
      const { method, url, headers, socket }: Pick<IncomingMessage, "method" | "url" | "headers" | "socket"> =
        request;
      const { remoteAddress, remotePort } = socket;
      asked.push({
        method,
        url,
        headers,
        body: await text(request),
        socket: { remoteAddress, remotePort },
        isEncrypted: "encrypted" in socket && socket.encrypted,
        connection: connectionOfRequest(request),
      });
      (response as ServerResponse).writeHead(418, { "x-response": "1" });
      response.end("tea");
    },
  });
  const received = await open(PAGE, { ":method": "PUT", "x-asked": "1", ...shown }).finish("coffee");
  expect(asked).toMatchObject([
    {
      method: "PUT",
      url: PAGE.path,
      headers: { host, "x-asked": "1" },
      body: "coffee",
      socket: CALLER,
      isEncrypted: false,
      connection: { remoteAddress: CALLER.remoteAddress },
    },
  ]);
  expect(received).toMatchObject({
    headers: [{ ":status": "418", "x-response": "1" }],
    body: "tea",
    ends: ["with data"],
  });
});

test.each(["before", "within"])(
  "a page handler that aborts %s its response resets with INTERNAL_ERROR",
  async (when) => {
    const { open } = inMemoryNode({
      fallback: (_, response: Writable) => {
        if (when === "before") response.destroy();
        else response.write("the beginning", () => setImmediate(() => response.destroy()));
      },
    });
    expect((await open(PAGE).finish()).ends).toEqual([{ reset: constants.NGHTTP2_INTERNAL_ERROR }]);
  },
);

test("a page handler that throws mid-response causes no second response", async () => {
  const { open } = inMemoryNode({
    fallback: (_, response) => {
      (response as ServerResponse).writeHead(200);
      setImmediate(() => response.end("the page"));
      throw new Error("no");
    },
  });
  expect(await open(PAGE).finish()).toMatchObject({ headers: [{ ":status": "200" }], body: "the page" });
});

test("an unknown path gets 404 and logs no warning", async () => {
  const { open, logger } = inMemoryNode({ routes: (router) => router.service(KvService, {}) });
  expect(await open(PAGE).finish()).toMatchObject({
    headers: [{ ":status": "404", "content-type": TEXT }],
    body: expect.stringContaining("no such path"),
  });
  expect(logger.lines.filter(({ level }) => level !== "debug")).toEqual([]);
});

test("the end-of-stream error of a rejected stream may contain non-ASCII text", async () => {
  const call = inMemoryNode().open({ path: GET, type: "application/connect+json" }, { "raft-group": "fünf" });
  const frames = [...new FrameReader(1_000).push(Buffer.from((await call.finish()).body, "latin1"))];
  expect(frames.map(({ flags, body }) => [flags, endStreamFromJson(body).error?.rawMessage])).toEqual([
    [endStreamFlag, expect.stringContaining('not "fünf"')],
  ]);
});

test("the host header is used when :authority is missing", async () => {
  const { open } = inMemoryNode({
    routes: (router) => router.rpc(KvService.method.get, (_, { url }) => ({ value: Buffer.from(url) })),
  });
  const call = open(
    { path: `${GET}?a=1`, type: "application/json" },
    { ":authority": undefined, host: "own.name" },
  );
  expect(JSON.parse((await call.finish("{}")).body)).toEqual({ value: btoa(`http://own.name${GET}?a=1`) });
});

test("a stream is served even if its :authority is malformed", async () => {
  const { open } = inMemoryNode({
    routes: (router) => router.rpc(KvService.method.watch, async function* () {}),
  });
  const protocol = { path: "/raftnode.v1.KvService/Watch", type: "application/grpc" };
  const received = await open(protocol, { ":authority": "10.0.0.1:1%2C10.0.0.2:1" }).finish(Buffer.alloc(5));
  expect(textOf(received)).toContain('"grpc-status":"0"');
});

describe.each(["2", "1.1"] as const)("a call on HTTP/%s", (http) => {
  const text = "group 9 is not open here";
  const inHeaders = {
    "grpc-status": "5",
    "grpc-message": text,
    "grpc-status-details-bin": expect.any(String),
  };

  test.each([
    ["application/grpc", { ":status": "200", "content-type": "application/grpc", ...inHeaders }, /^$/],
    [
      "application/grpc-web+json",
      { ":status": "200", "content-type": "application/grpc-web", ...inHeaders },
      /^$/,
    ],
    [
      "application/connect+json",
      { ":status": "200", "content-type": "application/connect+json" },
      /^.{5}\{"error":\{"code":"not_found".*"details"/s,
    ],
    [
      "application/proto",
      { ":status": "404", "content-type": "application/json" },
      /^\{"code":"not_found".*"details"/,
    ],
  ])("a %s call to a group that is not open fails in its own protocol", async (type, headers, body) => {
    const received = await inMemoryNode().open({ http, path: GET, type }, { "raft-group": "9" }).finish();
    expect(received).toMatchObject({ headers: [headers], body: expect.stringMatching(body) });
    // gRPC reads a status from the headers only if they end the stream.
    if (http === "2") expect(received.ends).toEqual([received.body === "" ? "with headers" : "with data"]);
  });

  test.each([
    ["application/grpc", /"grpc-status":"12"/],
    ["application/grpc-web+proto", /"grpc-status":"12"/],
    ["application/connect+proto", /":status":"404"/],
  ])("an unknown method is unimplemented for a client that sends %s", async (type, status) => {
    expect(textOf(await inMemoryNode().open({ http, path: "/a.B/C", type }).finish())).toMatch(status);
  });

  test.each([GET, "/json/get"])("the query string is ignored when routing %s", async (path) => {
    const { open } = inMemoryNode({
      routes: (router) => router.rpc(KvService.method.get, () => ({ found: true })),
    });
    const { body } = await open({ http, path: `${path}?a=1?b`, type: "application/json" }).finish("{}");
    expect(body).toBe('{"found":true}');
  });
});
