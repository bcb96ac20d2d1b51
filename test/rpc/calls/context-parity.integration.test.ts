// Makes the same calls to our listener and to connect-node's adapter, and compares what their handlers see.

import { once } from "node:events";
import { createServer } from "node:http2";
import type { AddressInfo } from "node:net";
import { create, createFileRegistry, type DescMethodUnary } from "@bufbuild/protobuf";
import { FileDescriptorProtoSchema, MethodOptions_IdempotencyLevel } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import {
  connectNodeAdapter,
  createConnectTransport,
  createGrpcTransport,
  createGrpcWebTransport,
  Http2SessionManager,
} from "@connectrpc/connect-node";
import { describe, expect, onTestFinished, test } from "vitest";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import type { Routes } from "../../../src/rpc/calls/routing.js";

const HOST = "127.0.0.1";
const options = { idempotencyLevel: MethodOptions_IdempotencyLevel.NO_SIDE_EFFECTS };
const file = create(FileDescriptorProtoSchema, {
  name: "own.proto",
  syntax: "proto3",
  messageType: [{ name: "Empty" }],
  service: [{ name: "Own", method: [{ name: "Look", inputType: ".Empty", outputType: ".Empty", options }] }],
});
const LOOK = createFileRegistry(file, () => undefined).getService("Own")?.methods[0] as DescMethodUnary;

async function ours(routes: Routes): Promise<number> {
  const listener = await listenHttp2({ host: HOST, port: 0, routes, logger: SILENT, shutdownGraceMs: 0 });
  onTestFinished(() => listener.close());
  return listener.address.port;
}

async function theirs(routes: Routes): Promise<number> {
  const server = createServer(connectNodeAdapter({ routes })).listen(0, HOST);
  onTestFinished(() => void server.close());
  await once(server, "listening");
  return (server.address() as AddressInfo).port;
}

function viewOf(context: HandlerContext): object {
  const { method, service, protocolName, requestMethod, url, timeoutMs, signal, values } = context;
  return {
    call: [service.name, method.name, protocolName, requestMethod, url.replace(/:\d+/, "")],
    headers: [context.requestHeader, context.responseHeader, context.responseTrailer].map((each) => [
      ...each,
    ]),
    isTimeoutWhole: Number.isInteger(timeoutMs()),
    isAborted: signal.aborted,
    values: Object.keys(values),
  };
}

describe.each([
  ["Connect", createConnectTransport, {}],
  ["Connect with GET and JSON", createConnectTransport, { useHttpGet: true, useBinaryFormat: false }],
  ["gRPC", createGrpcTransport, {}],
  ["gRPC-Web with JSON", createGrpcWebTransport, { useBinaryFormat: false }],
])("over %s", (_, createTransport, settings) => {
  test.each(["returns", "throws", "is cancelled"])(
    "a handler that %s sees the context of connect-es",
    async (ending) => {
      async function observe(listen: typeof ours): Promise<unknown[]> {
        const seen: unknown[] = [];
        const client = new AbortController();
        let ended: Promise<unknown> | undefined;
        const port = await listen((router) =>
          router.rpc(LOOK, async (_request, context) => {
            const { signal } = context;
            ended = once(signal, "abort").then(() => [
              signal.reason.name,
              ConnectError.from(signal.reason).code,
            ]);
            seen.push(viewOf(context), viewOf({ ...context }));
            context.responseHeader.set("x-own", "b");
            if (ending === "throws") throw new ConnectError("no", Code.NotFound);
            if (ending === "returns") return {};
            client.abort();
            await ended;
            return {};
          }),
        );
        const baseUrl = `http://${HOST}:${port}`;
        const sessionManager = new Http2SessionManager(baseUrl);
        onTestFinished(() => sessionManager.abort());
        const transport = createTransport({
          baseUrl,
          httpVersion: "2",
          sessionManager,
          acceptCompression: [],
          ...settings,
        });
        const outcome = await transport.unary(LOOK, client.signal, 600_000, { "x-own": "a" }, {}).then(
          () => undefined,
          (error: ConnectError) => [error.code, error.metadata.get("x-own")],
        );
        return [...seen, outcome, await ended];
      }
      expect(await observe(ours)).toEqual(await observe(theirs));
    },
  );
});
