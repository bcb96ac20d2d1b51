// A dialler reaches services wherever they are mounted, including on a plain connect-node server, which has no exchanges.

import { EventEmitter, once } from "node:events";
import { createServer } from "node:http2";
import type { AddressInfo } from "node:net";
import { fileURLToPath } from "node:url";
import { Code, createClient, type HandlerContext, type Transport } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { describe, expect, onTestFinished, test } from "vitest";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { PlacementCenterService } from "../../src/gen/service_pb.js";
import { ConnectDialer } from "../../src/protocol/connect-dialer.js";
import { SILENT } from "../../src/raft/runtime/options.js";
import { transportLimits } from "../../src/raft/transport/limits.js";
import { listenHttp2 } from "../../src/raft/transport/listeners.js";
import { callUnary } from "../../src/rpc/dialing/unary.js";
import { ManualClock } from "../../src/testing.js";
import { dialerOf } from "../support/client.js";
import { freePorts } from "../support/ports.js";
import { relayTo } from "../support/relay.js";
import { TestProcess } from "../support/test-process.js";

test("falls back to separate calls if the server has no exchange", async () => {
  const paths: string[] = [];
  const serve = connectNodeAdapter({
    routes: (router) => router.service(KvService, { exists: ({ key }) => ({ exists: key === "here" }) }),
  });
  const server = createServer((request, response) => {
    paths.push(request.url);
    serve(request, response);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const dialer = new ConnectDialer();
  onTestFinished(async () => {
    await dialer.close();
    await new Promise((resolve) => server.close(resolve));
  });
  const { port } = server.address() as AddressInfo;
  const exists = async (key: string) => {
    const transport = dialer.dial(`127.0.0.1:${port}`);
    return (await callUnary(transport, KvService.method.exists, { key }, { timeoutMs: 5_000 })).exists;
  };
  const [here, gone] = await Promise.all([exists("here"), exists("gone")]);
  expect({ here, gone }).toEqual({ here: true, gone: false });
  expect(await exists("here")).toBe(true);
  expect(paths).toEqual([
    "/raftnode.v1.CallService/Exchange",
    ...Array.from({ length: 3 }, () => "/raftnode.v1.KvService/Exists"),
  ]);
});

test.each([
  ["stream", "Unavailable"],
  ["stream", "Canceled"],
  ["upload", "Canceled"],
])("the failure of one call can abort another call's %s as %s", async (kind, code) => {
  const program = fileURLToPath(new URL("../rpc/support/cancels-after-reset.mjs", import.meta.url));
  // A failure blocks the process, and fills its memory.
  const { finished } = new TestProcess(process.execPath, [program, kind, code], { timeout: 30_000 });
  expect(await finished).toEqual({ status: 0, stdout: "another call has failed\n", stderr: "" });
});

test("a server does not take a cancelled stream of requests for a complete one", async () => {
  const controller = new AbortController();
  const handler = new EventEmitter();
  const serve = connectNodeAdapter({
    routes: (router) =>
      router.rpc(PlacementCenterService.method.installSnapshot, async (requests) => {
        try {
          for await (const _ of requests) controller.abort();
          handler.emit("ended", "complete");
        } catch {
          handler.emit("ended", "cancelled");
        }
        return {};
      }),
  });
  const server = createServer(serve);
  await once(server.listen(0, "127.0.0.1"), "listening");
  const dialer = new ConnectDialer();
  onTestFinished(() => dialer.close().then(() => void server.close()));
  const { port } = server.address() as AddressInfo;
  const client = createClient(PlacementCenterService, dialer.dial(`127.0.0.1:${port}`));
  async function* unfinished() {
    yield {};
    await once(controller.signal, "abort");
  }
  const ended = once(handler, "ended");
  const call = client.installSnapshot(unfinished(), { signal: controller.signal });
  await expect(call).rejects.toMatchObject({ code: Code.Canceled });
  expect(await ended).toEqual(["cancelled"]);
});

test("large concurrent reads and writes do not block each other", async () => {
  const value = Buffer.alloc(1_000_000, "v");
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port: 0,
    routes: (router) =>
      router.service(KvService, {
        get: () => ({ found: true, value }),
        set: (request) => ({ revision: BigInt(request.value.length) }),
      }),
    limits: transportLimits(),
    logger: SILENT,
    shutdownGraceMs: 100,
  });
  // Both ends share this process, so a stall of the machine must not count as a frozen peer.
  const dialer = new ConnectDialer({ limits: { pingTimeoutMs: 20_000 } });
  onTestFinished(async () => {
    await dialer.close();
    await listener.close();
  });
  const transport = dialer.dial(`127.0.0.1:${listener.address.port}`);
  const call = { timeoutMs: 20_000 };
  const { get, set } = KvService.method;
  const times = Array.from({ length: 20 }, (_, number) => `k${number}`);
  const reads = times.map((key) => callUnary(transport, get, { key }, call));
  const writes = times.map((key) => callUnary(transport, set, { key, value }, call));
  expect((await Promise.all(reads)).map((response) => response.value.length)).toEqual(
    times.map(() => 1_000_000),
  );
  expect((await Promise.all(writes)).map(({ revision }) => revision)).toEqual(times.map(() => 1_000_000n));
});

test("a large write survives a link that delays the acknowledgement of a PING", async () => {
  const arrived = new EventEmitter();
  const set = () => {
    wire.freeze();
    arrived.emit("set");
    return { revision: 7n };
  };
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port: 0,
    logger: SILENT,
    shutdownGraceMs: 100,
    routes: (router) => router.service(KvService, { set }),
  });
  const wire = await relayTo(listener.address.port);
  const clock = new ManualClock();
  const dialer = new ConnectDialer({ clock });
  onTestFinished(async () => {
    await wire.close();
    await Promise.all([dialer.close(), clock.advance(10_000), listener.close()]);
  });
  const request = { key: "k", value: Buffer.alloc(1_000_000) };
  const transport = dialer.dial(wire.address);
  const write = callUnary(transport, KvService.method.set, request, { timeoutMs: 60_000 }).catch(String);
  await Promise.all([once(arrived, "set"), clock.advance(0)]);
  await clock.advance(5_000);
  wire.resume();
  expect(await write).toMatchObject({ revision: 7n });
});

test("dialAnew bypasses the reconnect backoff", async () => {
  const [port = 0] = await freePorts(1);
  const dialer = dialerOf({ limits: { backoffMinMs: 60_000, backoffMaxMs: 60_000 } });
  const exists = (transport: Transport) =>
    callUnary(transport, KvService.method.exists, { key: "k" }, { timeoutMs: 5_000 });
  const address = `127.0.0.1:${port}`;
  await expect(exists(dialer.dial(address))).rejects.toThrow("ECONNREFUSED");
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port,
    logger: SILENT,
    shutdownGraceMs: 100,
    routes: (router) => router.service(KvService, { exists: () => ({ exists: true }) }),
  });
  onTestFinished(() => listener.close());
  await expect(exists(dialer.dial(address))).rejects.toThrow("ECONNREFUSED");
  expect(await exists(dialer.dialAnew(address))).toMatchObject({ exists: true });
});

test("each call carries the node's current token, unless it has the client's own", async () => {
  const seen: (string | null)[] = [];
  const note = ({ requestHeader }: HandlerContext) => void seen.push(requestHeader.get("authorization"));
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port: 0,
    logger: SILENT,
    shutdownGraceMs: 100,
    routes: (router) =>
      router.service(KvService, {
        exists: (_, context) => {
          note(context);
          return { exists: true };
        },
        async *watch(_, context) {
          note(context);
          yield {};
        },
      }),
  });
  let token: string | undefined = "first";
  const dialer = new ConnectDialer({ authorization: () => token });
  onTestFinished(async () => {
    await dialer.close();
    await listener.close();
  });
  const client = createClient(KvService, dialer.dial(`127.0.0.1:${listener.address.port}`));
  for (const shown of ["first", "renewed", undefined]) {
    token = shown;
    for (const headers of [{}, { authorization: "of the client" }]) {
      await client.exists({ key: "k" }, { headers });
      for await (const _ of client.watch({}, { headers }));
    }
    const own = shown ?? null;
    expect(seen.splice(0)).toEqual([own, own, "of the client", "of the client"]);
  }
});

describe("connection cleanup", () => {
  const { exists, set } = KvService.method;
  const call = { timeoutMs: 20_000 };
  const calls: Readonly<Record<string, (transport: Transport) => Promise<unknown>>> = {
    small: (transport) => callUnary(transport, exists, { key: "k" }, call),
    large: (transport) => callUnary(transport, set, { key: "k", value: Buffer.alloc(200_000) }, call),
    streamed: async (transport) => {
      let responses = 0;
      for await (const _ of createClient(KvService, transport).watch({}, call)) responses += 1;
      return responses;
    },
  };

  async function serve() {
    const listener = await listenHttp2({
      host: "127.0.0.1",
      port: 0,
      logger: SILENT,
      shutdownGraceMs: 100,
      routes: (router) =>
        router.service(KvService, {
          exists: () => ({ exists: true }),
          set: () => ({ revision: 1n }),
          async *watch() {
            yield {};
          },
        }),
    });
    onTestFinished(() => listener.close());
    return relayTo(listener.address.port);
  }

  test.each(Object.keys(calls))("eviction and close() end the connection after a %s call", async (kind) => {
    const [one, other] = await Promise.all([serve(), serve()]);
    // An idle connection that relied on the grace period would stay open forever.
    const limits = { closeGraceMs: Number.POSITIVE_INFINITY };
    const dialer = dialerOf({ maxSessions: 1, limits });
    await calls[kind]?.(dialer.dial(one.address));
    expect(one.connections.size).toBeGreaterThan(0);
    // The dialler keeps only one session.
    await calls[kind]?.(dialer.dial(other.address));
    await expect.poll(() => one.connections.size, { interval: 5 }).toBe(0);
    expect(other.connections.size).toBeGreaterThan(0);
    await dialer.close();
    await expect.poll(() => other.connections.size, { interval: 5 }).toBe(0);
  });
});
