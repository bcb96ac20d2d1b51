// A header routes each call to the handlers of a group, for every protocol.

import { connect } from "node:http2";
import { Code, ConnectError, type ConnectRouter, createClient, type Transport } from "@connectrpc/connect";
import {
  createConnectTransport,
  createGrpcTransport,
  createGrpcWebTransport,
} from "@connectrpc/connect-node";
import * as fc from "fast-check";
import { describe, expect, it, onTestFinished } from "vitest";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import type { GroupId } from "../../../src/raft/core/types.js";
import { selectByGroup } from "../../../src/raft/transport/group-routing.js";
import { http1OnSharedPort, listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { buildRouting, type Routes } from "../../../src/rpc/calls/routing.js";
import { callByExchange } from "../../../src/rpc/dialing/address-connections.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { propertyRuns } from "../../support/property.js";
import { exchangeOn, sessionTo } from "../support/loopback.js";
import { GATEWAY, openOnHttp1, openOnHttp2 } from "../support/protocols.js";
import { inMemoryNode } from "./in-memory-node.js";

/** A store that responds with its own name. */
const storeOf =
  (name: string): Routes =>
  (router: ConnectRouter) =>
    router.service(KvService, {
      get: () => ({ found: true, value: Buffer.from(name) }),
      async *watch() {
        yield { revision: BigInt(name) };
      },
    });

async function setUp(own: Routes = storeOf("0")) {
  const groups = new Map<GroupId, Routes>([7n, 8n].map((id) => [id, storeOf(`${id}`)]));
  const served = {
    routes: own,
    routesOfGroup: (id: GroupId) => groups.get(id),
    logger: new RecordingLogger(),
    shutdownGraceMs: 50,
    gateway: GATEWAY,
  };
  const http1 = http1OnSharedPort(served);
  const listener = await listenHttp2({ host: "127.0.0.1", port: 0, ...served, http1 });
  onTestFinished(() => listener.close());
  return { groups, baseUrl: `http://127.0.0.1:${listener.address.port}` };
}

type Dial = (baseUrl: string) => Transport;

const overExchange: Dial = (authority) => {
  const exchange = exchangeOn(sessionTo(authority));
  return {
    unary: (method, signal, timeoutMs, headers, input) => {
      const plain = Object.fromEntries(new Headers(headers));
      return callByExchange(exchange, method, { signal, timeoutMs, headers: plain, input });
    },
    stream: () => Promise.reject(new Error("exchanges carry no streams")),
  };
};

const dials: readonly [string, Dial][] = [
  ["gRPC", (baseUrl) => createGrpcTransport({ baseUrl })],
  ["gRPC in JSON", (baseUrl) => createGrpcTransport({ baseUrl, useBinaryFormat: false })],
  ["gRPC-Web", (baseUrl) => createGrpcWebTransport({ baseUrl, httpVersion: "2" })],
  ["Connect", (baseUrl) => createConnectTransport({ baseUrl, httpVersion: "2" })],
  ["Connect over HTTP/1.1", (baseUrl) => createConnectTransport({ baseUrl, httpVersion: "1.1" })],
  ["Connect by GET", (baseUrl) => createConnectTransport({ baseUrl, httpVersion: "2", useHttpGet: true })],
];

async function outcome(work: Promise<string>): Promise<string> {
  try {
    return await work;
  } catch (error) {
    const { code, rawMessage } = ConnectError.from(error);
    return `${Code[code]}: ${rawMessage}`;
  }
}

function unary(transport: Transport, group?: string): Promise<string> {
  const headers = group === undefined ? {} : { "raft-group": group };
  const response = createClient(KvService, transport).get({ key: "a" }, { headers });
  return outcome(response.then(({ value }) => Buffer.from(value).toString()));
}

describe("a unary call", () => {
  it.each([...dials, ["a shared stream", overExchange] as const])(
    "is routed to its group's handlers: %s",
    async (_, dial) => {
      const { baseUrl } = await setUp();
      const transport = dial(baseUrl);
      expect(await unary(transport)).toBe("0");
      expect(await unary(transport, "0")).toBe("0");
      expect(await unary(transport, "7")).toBe("7");
      expect(await unary(transport, "8")).toBe("8");
      expect(await unary(transport, "9")).toBe("NotFound: group 9 is not open here");
      expect(await unary(transport, "seven")).toMatch(/^InvalidArgument: the header raft-group must be/);
    },
  );

  it("falls back to group 0 when the process has no handler for it", async () => {
    const { groups, baseUrl } = await setUp((router) =>
      router.service(RaftMetricsService, { leader: () => ({}) }),
    );
    const transport = createGrpcTransport({ baseUrl });
    expect(await unary(transport)).toMatch(/^Unimplemented/);
    groups.set(0n, storeOf("0"));
    expect(await unary(transport)).toBe("0");
    expect(await unary(transport, "0")).toBe("0");
    await createClient(RaftMetricsService, transport).leader({});
  });
});

it("group routes share the process's guard and limits, and its routes win for group 0", async () => {
  const ofGroup = storeOf("the group's value");
  const { open } = inMemoryNode({
    selectRoutes: selectByGroup(storeOf("own"), () => ofGroup),
    maxBytes: 20,
    maxResponseBytes: 100,
    guard: ({ authorization }) => {
      if (authorization === undefined) throw new ConnectError("unknown caller", Code.Unauthenticated);
      return undefined;
    },
  });
  const ask = async (headers: Record<string, string>, body = "") =>
    (await open({ path: "/raftnode.v1.KvService/Get", type: "application/proto" }, headers).finish(body))
      .body;
  expect(await ask({ "raft-group": "0", token: "a" })).toContain("own");
  const inJson = await open({ path: "/json/get", type: "application/json" }, { token: "a" }).finish();
  expect(inJson.body).toContain(btoa("own"));
  expect(await ask({ "raft-group": "7", token: "a" })).toContain("the group's value");
  expect(await ask({ "raft-group": "7" })).toContain("unknown caller");
  expect(await ask({ "raft-group": "7", token: "a" }, "x".repeat(21))).toContain("readMaxBytes 20");
});

describe("a stream", () => {
  it.each(dials)("is routed to its group's handlers: %s", async (_, dial) => {
    const { baseUrl } = await setUp();
    const client = createClient(KvService, dial(baseUrl));
    const first = async (headers: Record<string, string>): Promise<string> => {
      for await (const { revision } of client.watch({}, { headers })) return `${revision}`;
      return "nothing";
    };
    expect(await outcome(first({ "raft-group": "7" }))).toBe("7");
    expect(await outcome(first({ "raft-group": "9" }))).toBe("NotFound: group 9 is not open here");
  });
});

describe.each(["1.1", "2"])("a JSON call over HTTP/%s", (http) => {
  it("is routed to its group's handlers, whether unary or streaming", async () => {
    const { baseUrl } = await setUp();
    const session = connect(baseUrl);
    onTestFinished(() => session.destroy());
    const ask = async (path: string, group?: string): Promise<string> => {
      const headers = group === undefined ? {} : { "raft-group": group };
      const protocol = { path, type: "application/json" };
      const call =
        http === "2"
          ? openOnHttp2(session, protocol, headers)
          : openOnHttp1(Number(new URL(baseUrl).port), protocol, headers);
      call.request.end("{}");
      const { status, body } = await call.response;
      return `${status} ${Buffer.concat(await body.toArray())}`;
    };
    for (const [group, responses] of [
      [undefined, "0"],
      ["0", "0"],
      ["7", "7"],
      ["8", "8"],
    ] as const) {
      expect(await ask("/json/get", group)).toContain(Buffer.from(responses).toString("base64"));
      expect(await ask("/json/watch", group)).toContain(
        responses === "0" ? "{}" : `"revision":"${responses}"`,
      );
    }
    for (const path of GATEWAY.keys())
      expect(await ask(path, "9")).toMatch(/^404 .*group 9 is not open here/);
  });
});

describe("routing while groups open and close", () => {
  const step = fc.record({
    id: fc.constantFrom(0n, 7n, 8n),
    does: fc.constantFrom("open", "close", "call", "call"),
  });

  it("a call gets the currently open routes, which are built only once", async () => {
    const property = fc.property(fc.array(step, { maxLength: 30, size: "max" }), (steps) => {
      const open = new Map<GroupId, Routes>();
      const made: Routes[] = [];
      const routing = buildRouting({
        routes: () => undefined,
        selectRoutes: selectByGroup(
          () => undefined,
          (id) => open.get(id),
        ),
        maxBytes: 1_000,
        logger: new RecordingLogger(),
        shutdownSignal: new AbortController().signal,
      });
      for (const { id, does } of steps) {
        if (does === "close") open.delete(id);
        if (does === "open") {
          const routes: Routes = (router) => {
            made.push(routes);
            router.rpc(KvService.method.get, () => ({}), { readMaxBytes: made.length });
          };
          open.set(id, routes);
        }
        if (does !== "call") continue;
        const find = () => routing.find("/raftnode.v1.KvService/Get", { "raft-group": `${id}` });
        if (id !== 0n && !open.has(id)) expect(find).toThrow(ConnectError);
        else expect(made[(find()?.options.readMaxBytes ?? 0) - 1]).toBe(open.get(id));
        expect(new Set(made).size).toBe(made.length);
      }
    });
    await fc.assert(property, propertyRuns(60));
  });
});
