// Behaviour that is common to all listeners: call limits, closing and cleanup.

import { once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import { connect, createServer, type Socket } from "node:net";
import { Code } from "@connectrpc/connect";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { listenHttp1, listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { DEFAULT_RPC_LIMITS, MAX_31_BITS } from "../../../src/rpc/limits.js";
import { callServices, closeServer } from "../../../src/rpc/listeners/listener.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { kept } from "../../support/garbage.js";
import { listenForPages } from "../support/listeners.js";
import { onLoopback } from "../support/loopback.js";
import { openOnHttp1, openOnHttp2 } from "../support/protocols.js";

const OPTIONS = {
  ...onLoopback(),
  routes: () => undefined,
};

test("any number of calls may listen for the shutdown without a warning", () => {
  const { routing } = callServices({
    ...OPTIONS,
    limits: DEFAULT_RPC_LIMITS,
    maxRequestBytes: 1_000,
  }).pipeline;
  const warn = vi.spyOn(process, "emitWarning");
  onTestFinished(() => warn.mockRestore());
  for (let calls = 0; calls < 100; calls += 1) routing.shutdownSignal.addEventListener("abort", () => calls);
  expect(warn).not.toHaveBeenCalled();
});

describe("a closing listener", () => {
  /** Starts a listener whose HTTP/1.1 side finishes closing only after `closeHttp1`. */
  async function besideSlowHttp1() {
    const done = new AbortController();
    const close = async () => void (await once(done.signal, "abort"));
    const http1 = { accept: vi.fn(), closeIdleConnections: vi.fn(), close };
    return {
      listener: await listenHttp2({ ...OPTIONS, shutdownGraceMs: 600_000, http1 }),
      closeHttp1: () => done.abort(),
    };
  }

  test.each([
    [500, 500],
    [Number.POSITIVE_INFINITY, MAX_31_BITS],
  ])(
    "aborts calls at once, and with a grace period of %d ms disconnects after %d",
    async (graceMs, afterMs) => {
      vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
      onTestFinished(() => void vi.useRealTimers());
      const shutdown = new AbortController();
      const [endIdle, destroyConnections] = [vi.fn(), vi.fn()];
      const closed = closeServer(createServer(), { shutdown, graceMs, endIdle, destroyConnections });
      expect(shutdown.signal.reason).toMatchObject({ code: Code.Unavailable });
      expect(endIdle).toHaveBeenCalledOnce();
      vi.advanceTimersByTime(afterMs - 1);
      expect(destroyConnections).not.toHaveBeenCalled();
      vi.advanceTimersByTime(1);
      expect(destroyConnections).toHaveBeenCalledOnce();
      await closed;
    },
  );

  test.each(["1.1", "2", "1.1 beside 2"] as const)(
    "terminates an HTTP/%s request after its own grace period",
    async (http) => {
      const listener = await listenForPages(http, undefined, { closeGraceMs: 600_000 });
      const { port } = listener.address;
      const session =
        http === "2" ? connectHttp2(`http://127.0.0.1:${port}`).on("error", () => undefined) : undefined;
      if (session !== undefined) await once(session, "remoteSettings");
      const route = { path: "/unanswered", type: "text/plain" };
      const call = session === undefined ? openOnHttp1(port, route) : openOnHttp2(session, route);
      await call.arrival();
      await Promise.all([listener.close(), call.closed]);
    },
  );

  test("sends GOAWAY at once, however long HTTP/1.1 takes to close", async () => {
    const { listener, closeHttp1 } = await besideSlowHttp1();
    const session = connectHttp2(`http://127.0.0.1:${listener.address.port}`);
    await once(session, "remoteSettings");
    const closed = listener.close();
    await once(session, "goaway");
    closeHttp1();
    await closed;
  });

  test("waits for its HTTP/1.1 side to close", async () => {
    const order: string[] = [];
    const { listener, closeHttp1 } = await besideSlowHttp1();
    const closed = listener.close().then(() => order.push("both"));
    // The HTTP/2 side has no connections to wait for.
    await new Promise((resolve) => setImmediate(resolve));
    order.push("HTTP/1.1");
    closeHttp1();
    await closed;
    expect(order).toEqual(["HTTP/1.1", "both"]);
  });
});

test("a listener does not retain closed connections", async () => {
  const sockets = new Map<string, WeakRef<object>>();
  const listener = await listenForPages("1.1 beside 2");
  onTestFinished(() => listener.close());
  const { port } = listener.address;
  const clients: Readonly<Record<string, () => Promise<unknown>>> = {
    "an HTTP/1.1 listener": () =>
      once(connect(port, "127.0.0.1").end("GET / HTTP/1.1\r\nHost: x\r\n\r\n").resume(), "close"),
    "an HTTP/2 listener": async () => {
      const session = connectHttp2(`http://127.0.0.1:${port}`);
      await once(session.request().resume(), "close");
      session.close();
    },
  };
  for (const [name, ask] of Object.entries(clients)) {
    const closed = new Promise<void>((resolve) =>
      listener.server.once("connection", (socket: Socket) => {
        sockets.set(name, new WeakRef(socket));
        socket.once("close", () => resolve());
      }),
    );
    await Promise.all([ask(), closed]);
  }
  expect(await kept(sockets)).toEqual([]);
});

test("a client's HTTP/2 protocol error is logged at debug level", async () => {
  const listener = await listenForPages("2");
  onTestFinished(() => listener.close());
  const socket = connect(listener.address.port, "127.0.0.1").on("error", () => undefined);
  await new Promise((resolve) => socket.end("hello").resume().once("close", resolve));
  expect(listener.logger.lines[0]).toEqual({
    level: "debug",
    message: "an HTTP/2 connection failed",
    fields: { error: "the client sent no HTTP/2 connection preface" },
  });
});

describe("TLS options", () => {
  const identity = createAuthority("test authority").issue("node");

  test.each([
    [{}, 200],
    [{ requestCert: true, rejectUnauthorized: false }, 200],
    [{ requestCert: false, rejectUnauthorized: true }, 200],
    [{ requestCert: true, rejectUnauthorized: true }, 403],
  ])("with %j, an HTTP/1.1 call without a certificate gets status %i", async (asked, status) => {
    const listener = await listenHttp1({
      ...OPTIONS,
      tls: { ...identity, ...asked },
      routes: (router) => router.rpc(KvService.method.get, () => ({})),
    });
    onTestFinished(() => listener.close());
    const route = { path: "/raftnode.v1.KvService/Get", type: "application/proto" };
    const { request, response } = openOnHttp1(listener.address.port, route, {}, { ca: identity.ca });
    request.end();
    expect((await response).status).toBe(status);
  });
});
