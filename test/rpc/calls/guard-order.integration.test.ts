// The guard runs before every handler and before the route's interceptors, for every protocol.

import { once } from "node:events";
import { connect } from "node:http2";
import { create, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, type ConnectRouter, type HandlerContext } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { GetRequestSchema, KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import type { CallGuard } from "../../../src/rpc/calls/call-guard.js";
import type { RouteOptions } from "../../../src/rpc/calls/route-table.js";
import { framed } from "../../../src/rpc/wire/message-frames.js";
import { exchangeOn, onLoopback, sessionTo } from "../support/loopback.js";
import { PROTOCOLS } from "../support/protocols.js";
import { inMemoryNode, settle, textOf } from "./in-memory-node.js";

const GET = "/raftnode.v1.KvService/Get";
const LEADER = "/raftnode.v1.RaftMetricsService/Leader";
/** Connect's encoding of a request in a URL. */
const QUERY = "?encoding=json&message=%7B%7D";
const message = toBinary(GetRequestSchema, create(GetRequestSchema, { key: "a" }));
const frame = framed(message);

const refuse = (): never => {
  throw new ConnectError("access denied", Code.PermissionDenied);
};
const GUARDS: Readonly<Record<string, CallGuard>> = {
  "rejects every caller": refuse,
  "rejects the message": () => ({ authorizeRequest: refuse, onWithdrawn: () => () => undefined }),
};

async function setUp(guard: CallGuard) {
  const started: string[] = [];
  const routes = (router: ConnectRouter): void => {
    router.service(KvService, {
      get: () => {
        started.push("handler");
        return {};
      },
    });
    const note = () => started.push("interceptor");
    router.service(
      RaftMetricsService,
      { leader: () => ({}) },
      {
        interceptors: [
          (next) => (request) => {
            note();
            return next(request);
          },
        ],
      },
    );
  };
  const listener = await listenHttp2({
    ...onLoopback(),
    routes,
    guard,
  });
  onTestFinished(() => listener.close());
  return { started, authority: `http://127.0.0.1:${listener.address.port}` };
}

/** Returns the whole response: headers, body and trailers. */
async function call(authority: string, headers: Record<string, string>, body?: Uint8Array): Promise<string> {
  const session = connect(authority);
  onTestFinished(() => session.destroy());
  const stream = session.request({ ":method": "POST", ...headers });
  const outcomes: unknown[] = [];
  stream.on("response", (responded) => outcomes.push(responded));
  stream.on("trailers", (trailers) => outcomes.push(trailers));
  stream.on("data", (piece: Buffer) => outcomes.push(piece.toString()));
  stream.end(body);
  await once(stream, "close");
  return decodeURIComponent(JSON.stringify(outcomes));
}

test.each([
  ["gRPC", { ":path": GET, "content-type": "application/grpc" }, frame],
  ["gRPC-Web", { ":path": GET, "content-type": "application/grpc-web+proto" }, frame],
  ["Connect", { ":path": GET, "content-type": "application/proto" }, message],
  ["JSON", { ":path": GET, "content-type": "application/json" }, Buffer.from('{"key":"a"}')],
  ["HTTP GET", { ":method": "GET", ":path": `${GET}${QUERY}` }, undefined],
  ["HTTP GET of a route with interceptors", { ":method": "GET", ":path": `${LEADER}${QUERY}` }, undefined],
  ["a route with interceptors", { ":path": LEADER, "content-type": "application/json" }, Buffer.from("{}")],
])("a call rejected by the guard reaches no handler or interceptor: %s", async (_, headers, body) => {
  for (const [label, guard] of Object.entries(GUARDS)) {
    const { started, authority } = await setUp(guard);
    expect(await call(authority, headers, body), label).toContain("access denied");
    expect(started, label).toEqual([]);
  }
});

test.each(Object.entries(GUARDS))(
  "a call on a shared stream reaches no handler when the guard %s",
  async (_, guard) => {
    const { started, authority } = await setUp(guard);
    const exchange = exchangeOn(sessionTo(authority));
    const response = exchange.call({ path: GET, headers: {}, body: message, deadlineMs: 20_000 });
    await expect(response).rejects.toMatchObject({
      code: Code.PermissionDenied,
      rawMessage: "access denied",
    });
    expect(started).toEqual([]);
  },
);

test.each(PROTOCOLS)(
  "a route's requestGate runs once, between guard and handler: %s",
  async (_, protocol) => {
    for (const [refuser, expected] of [
      ["guard", []],
      ["gate", ["gate of KvService"]],
      ["guard, during the gate", ["gate of KvService"]],
      ["nobody", ["gate of KvService", "handler"]],
    ] as const) {
      const steps: string[] = [];
      const requestGate = async ({ service }: HandlerContext): Promise<void> => {
        await settle();
        steps.push(`gate of ${service.name}`);
        if (refuser === "gate") refuse();
      };
      const get = () => {
        steps.push("handler");
        return {};
      };
      async function* watch() {
        yield get();
      }
      const options: RouteOptions = { requestGate };
      const node = inMemoryNode({
        routes: (router) => router.service(KvService, { get, watch }, options),
        guard: () =>
          refuser === (steps.length === 0 ? "guard" : "guard, during the gate") ? refuse() : undefined,
      });
      const response = textOf(await node.open(protocol).finish(protocol.body(0)));
      expect(steps, refuser).toEqual(expected);
      expect(response.includes("access denied"), refuser).toBe(refuser !== "nobody");
    }
  },
);
