// A route's options apply to its calls, and default to the listener's limits.

import { gunzipSync } from "node:zlib";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, type ConnectRouter, type Interceptor } from "@connectrpc/connect";
import type { UniversalHandlerOptions } from "@connectrpc/connect/protocol";
import { describe, expect, test, vi } from "vitest";
import { GetRequestSchema, KvService } from "../../../src/gen/raftnode/kv_pb.js";
import type { CallGuard } from "../../../src/rpc/calls/call-guard.js";
import type { Routes } from "../../../src/rpc/calls/routing.js";
import { PROTOCOLS } from "../support/protocols.js";
import { inMemoryNode, textOf } from "./in-memory-node.js";

type Own = Partial<UniversalHandlerOptions>;

const { get } = KvService.method;
const path = "/raftnode.v1.KvService/Get";
const BINARY = { path, type: "application/proto" };
/** Tag and length of the one field. */
const FIELD_BYTES = 2;
const requestOf = (bytes: number) =>
  toBinary(GetRequestSchema, create(GetRequestSchema, { key: "k".repeat(bytes - FIELD_BYTES) }));

const REGISTERED: Readonly<Record<string, (response: () => object, own: Own) => Routes>> = {
  "as a service": (response, own) => (router) => router.service(KvService, { get: response }, own),
  "as a method": (response, own) => (router) => router.rpc(get, response, own),
};

describe.each(Object.entries(REGISTERED))("a route registered %s", (_, routesOf) => {
  test.each([
    [{}, 50, 50],
    [{ readMaxBytes: 70 }, 70, 50],
    [{ writeMaxBytes: 70 }, 50, 70],
    [{ readMaxBytes: 20, writeMaxBytes: 30, interceptors: [] }, 20, 30],
  ])("options %j limit requests to %i bytes and responses to %i", async (own, read, written) => {
    for (const http of ["2", "1.1"] as const) {
      const ask = async (requestBytes: number, responseBytes: number) => {
        const routes = routesOf(() => ({ value: Buffer.alloc(responseBytes - FIELD_BYTES) }), own);
        const call = inMemoryNode({ routes, maxBytes: 50 }).open({ ...BINARY, http });
        return textOf(await call.finish(requestOf(requestBytes)));
      };
      expect(await ask(read, written)).toContain('":status":"200"');
      expect(await ask(read + 1, written)).toMatch(new RegExp(`resource_exhausted.*readMaxBytes ${read}`));
      expect(await ask(read, written + 1)).toMatch(
        new RegExp(`resource_exhausted.*writeMaxBytes ${written}`),
      );
    }
  });

  test("runs the guard, then the interceptors in order, then the handler", async () => {
    const passed: string[] = [];
    const interceptors = ["first", "second"].map(
      (name): Interceptor =>
        (next) =>
        (request) => {
          passed.push(name);
          return next(request);
        },
    );
    const response = () => {
      passed.push("handler");
      return {};
    };
    const { open } = inMemoryNode({
      routes: routesOf(response, { interceptors, readMaxBytes: 100 }),
      guard: () => ({
        authorizeRequest: () => void passed.push("guard"),
        onWithdrawn: () => () => undefined,
      }),
    });
    await open(BINARY).finish();
    expect(passed).toEqual(["guard", "first", "second", "handler"]);
  });

  test("can require Connect's version header", async () => {
    const { open } = inMemoryNode({ routes: routesOf(() => ({}), { requireConnectProtocolHeader: true }) });
    expect(textOf(await open(BINARY).finish())).toContain("missing required header");
  });
});

test.each([
  ["the route's limits", { readMaxBytes: 5, writeMaxBytes: 5 }, 100],
  ["the listener's limits", {}, 5],
])("a stream obeys %s", async (_, own, maxBytes) => {
  async function* watch() {
    yield { revision: 2n ** 60n };
  }
  const { open } = inMemoryNode({
    routes: (router) => router.rpc(KvService.method.watch, watch, own),
    maxBytes,
  });
  const ask = async (bytes: number) => {
    const call = open({ path: "/raftnode.v1.KvService/Watch", type: "application/grpc" });
    return textOf(await call.finish(Buffer.from([0, 0, 0, 0, bytes, ...Buffer.alloc(bytes)])));
  };
  expect(await ask(0)).toContain("writeMaxBytes 5");
  expect(await ask(6)).toContain("readMaxBytes 5");
});

test.each(PROTOCOLS.filter(([, { http }]) => http === "2"))(
  "an interceptor sees the handler's own error in %s",
  async (_, protocol) => {
    const translate: Interceptor = (next) => async (request) => {
      try {
        const response = await next(request);
        if (response.stream) for await (const _ of response.message);
        return response;
      } catch (error) {
        throw new ConnectError(`translated ${error}`, Code.NotFound);
      }
    };
    const fail = (): never => {
      throw new RangeError("own");
    };
    const routes: Routes = (router) =>
      router.service(KvService, { get: fail, watch: fail }, { interceptors: [translate] });
    expect(textOf(await inMemoryNode({ routes }).open(protocol).finish(protocol.body(0)))).toContain(
      "translated RangeError: own",
    );
  },
);

test.each([
  [{}, undefined],
  [{ compressMinBytes: 100 }, "gzip"],
])("a route with the options %j compresses its response with %s", async (own, encoding) => {
  const value = Buffer.alloc(1_000);
  const { open } = inMemoryNode({ routes: (router) => router.rpc(get, () => ({ value }), own) });
  const { headers, body } = await open(BINARY, { "accept-encoding": "gzip" }).finish();
  expect(headers[0]?.["content-encoding"]).toBe(encoding);
  const bytes = Buffer.from(body, "latin1");
  expect(fromBinary(get.output, encoding === undefined ? bytes : gunzipSync(bytes)).value).toEqual(value);
});

test("routes can be chained and listed, and the last one for a path wins", async () => {
  let paths: string[] = [];
  const routes = (router: ConnectRouter): void => {
    const { handlers } = router.service(KvService, {}).rpc(get, () => ({ found: true }));
    paths = handlers.map(({ requestPath }) => requestPath);
  };
  const { body } = await inMemoryNode({ routes }).open({ path, type: "application/json" }).finish("{}");
  expect(body).toBe('{"found":true}');
  expect(paths).toEqual(KvService.methods.map(({ name }) => `/raftnode.v1.KvService/${name}`));
});

test("the guard runs once for a complete request and sees the decoded message", async () => {
  const authorizeRequest = vi.fn();
  const guard = vi.fn<CallGuard>(() => ({ authorizeRequest, onWithdrawn: () => () => undefined }));
  const { open } = inMemoryNode({ routes: (router) => router.rpc(get, () => ({})), guard });
  await open(BINARY).finish(requestOf(5));
  expect(guard.mock.calls.map(([{ method }]) => method.name)).toEqual(["Get"]);
  expect(authorizeRequest.mock.calls).toMatchObject([[{ key: "kkk" }]]);
});

test.each([
  ["responds", undefined, DOMException.ABORT_ERR],
  ["fails", new ConnectError("no", Code.NotFound), Code.NotFound],
])("the call's signal aborts when the handler %s", async (_, error, code) => {
  const signals: AbortSignal[] = [];
  const routes: Routes = (router) =>
    router.rpc(get, (_, { signal }) => {
      signals.push(signal);
      return error === undefined ? {} : Promise.reject(error);
    });
  // The client reads nothing, so its stream stays open.
  const { finish, received } = inMemoryNode({ routes }).open({ path, type: "application/grpc" }, {}, 0);
  void finish(Buffer.alloc(5));
  await expect.poll(() => received.headers, { interval: 1 }).not.toEqual([]);
  expect(signals.map(({ reason }) => reason)).toMatchObject([{ code }]);
});
