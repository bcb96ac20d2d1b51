// Connections that never complete a handshake are limited in time and number, and do not displace established ones.

import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { once } from "node:events";
import { get as getPlainly, type IncomingMessage } from "node:http";
import { type ClientHttp2Session, connect as connectHttp2, constants } from "node:http2";
import { get as getSecurely } from "node:https";
import { connect, createServer, Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import * as fc from "fast-check";
import { describe, expect, it, onTestFinished, test, vi } from "vitest";
import { type TransportLimits, transportLimits } from "../../../src/raft/transport/limits.js";
import { ConnectionLimiter } from "../../../src/rpc/listeners/connection-limiter.js";
import type { Listener } from "../../../src/rpc/listeners/listener.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { propertyRuns } from "../../support/property.js";
import { inSimulatedTime } from "../../support/simulated-time.js";
import { type ListenerProtocol, listenForPages, type PageListener } from "../support/listeners.js";

const authority = createAuthority("test authority");

async function start(
  kind: { readonly http: ListenerProtocol; readonly isSecure: boolean },
  limits: Partial<TransportLimits>,
): Promise<PageListener> {
  const identity = kind.isSecure ? authority.issue("node") : undefined;
  const listener = await listenForPages(kind.http, identity, limits);
  onTestFinished(() => listener.close());
  return listener;
}

async function open({ address }: Listener, text = ""): Promise<Socket> {
  const socket = connect(address.port, "127.0.0.1");
  socket.on("error", () => undefined);
  onTestFinished(async () => void socket.destroy());
  await once(socket, "connect");
  socket.resume().write(Buffer.from(text, "latin1"));
  return socket;
}

/** Resolves when the socket closes, with or without an error. */
function closed(socket: Socket): Promise<void> {
  return new Promise((resolve) => {
    if (socket.closed) resolve();
    else socket.once("close", () => resolve());
  });
}

async function openSession({ address }: Listener): Promise<ClientHttp2Session> {
  const session = connectHttp2(`https://127.0.0.1:${address.port}`, authority.issue("client"));
  session.on("error", () => undefined);
  onTestFinished(async () => session.destroy());
  await once(session, "remoteSettings");
  return session;
}

const ping = (session: ClientHttp2Session): Promise<boolean> =>
  new Promise((resolve) => {
    if (session.destroyed) resolve(false);
    else session.ping((error) => resolve(error === null));
  });

test("refused connections are logged at most once per interval", () => {
  vi.useFakeTimers({ toFake: ["performance"] });
  onTestFinished(async () => void vi.useRealTimers());
  const [server, logger] = [createServer(), new RecordingLogger()];
  new ConnectionLimiter(server, { limits: transportLimits({ logIntervalMs: 10_000 }), logger });
  const lines = [0, 5_000, 5_000, 0, 9_999, 1, 60_000].map((ms) => {
    vi.advanceTimersByTime(ms);
    server.emit("drop");
    return logger.lines.length;
  });
  expect(lines).toEqual([1, 1, 2, 2, 2, 3, 4]);
});

test.each([
  { http: "2", isSecure: false },
  { http: "2", isSecure: true },
  { http: "1.1", isSecure: false },
  { http: "1.1", isSecure: true },
] as const)("enables TCP keep-alive: HTTP/$http, TLS $isSecure", async (kind) => {
  const asked = vi.spyOn(Socket.prototype, "setKeepAlive");
  onTestFinished(async () => asked.mockRestore());
  const listener = await start(kind, { handshakeTimeoutMs: 30 });
  // Once the listener closes the connection, it must have accepted it.
  await closed(await open(listener));
  expect(asked.mock.calls).toEqual([[true, 600_000]]);
});

test("only the oldest pending handshake is closed when there are too many", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(async () => void vi.useRealTimers());
  const maxPendingHandshakes = 3;
  const steps = fc.array(fc.tuple(fc.constantFrom("comes", "comes", "speaks", "leaves"), fc.nat()), {
    maxLength: 20,
  });
  const property = fc.property(steps, async (drawn) => {
    const server = createServer();
    const limits = transportLimits({ maxPendingHandshakes });
    const limiter = new ConnectionLimiter(server, { limits, logger: new RecordingLogger() });
    const [all, silent, gone]: [Socket[], Socket[], Socket[]] = [[], [], []];
    for (const [step, nth] of drawn) {
      const [chosen] = step === "comes" ? [] : silent.splice(nth % silent.length, 1);
      if (chosen === undefined) {
        const socket = Object.defineProperty(new Socket(), "remotePort", { value: all.length });
        all.push(socket);
        silent.push(socket);
        server.emit("connection", socket);
        if (silent.length > maxPendingHandshakes) gone.push(...silent.splice(0, 1));
      } else if (step === "speaks") limiter.handshakeDone(chosen);
      else {
        gone.push(chosen);
        await once(chosen.destroy(), "close");
      }
      expect(all.map(({ destroyed }) => destroyed)).toEqual(all.map((socket) => gone.includes(socket)));
    }
  });
  await fc.assert(property, propertyRuns(100));
});

test("a reconnect from the same port still times out if the old socket closes late", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(async () => void vi.useRealTimers());
  const [server, logger] = [createServer(), new RecordingLogger()];
  new ConnectionLimiter(server, { limits: transportLimits({ handshakeTimeoutMs: 1_000 }), logger });
  // Neither socket is connected, so their addresses are equal.
  const [first, second] = [new Socket(), new Socket()];
  for (const socket of [first, second]) server.emit("connection", socket);
  await once(first.destroy(), "close");
  vi.advanceTimersByTime(999);
  expect(second.destroyed).toBe(false);
  vi.advanceTimersByTime(1);
  expect(second.destroyed).toBe(true);
});

test("clients with the same port on different hosts are tracked separately", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(async () => void vi.useRealTimers());
  const server = createServer();
  const limiter = new ConnectionLimiter(server, { limits: transportLimits(), logger: new RecordingLogger() });
  const from = (value: string) => Object.defineProperty(new Socket(), "remoteAddress", { value });
  const [silent, speaking] = [from("192.0.2.1"), from("192.0.2.2")];
  for (const socket of [silent, speaking]) server.emit("connection", socket);
  limiter.handshakeDone(speaking);
  limiter.destroyPending();
  expect({ silent: silent.destroyed, speaking: speaking.destroyed }).toEqual({
    silent: true,
    speaking: false,
  });
  await Promise.all([silent, speaking.destroy()].map((socket) => once(socket, "close")));
  expect(vi.getTimerCount()).toBe(0);
});

describe("a connection with an incomplete handshake", () => {
  it.each([
    { http: "2", isSecure: false, text: "" },
    { http: "2", isSecure: false, text: "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" },
    { http: "2", isSecure: true, text: "" },
    // The start of a ClientHello that is never completed.
    { http: "2", isSecure: true, text: "\x16\x03\x01\x10\x00\x01" },
    { http: "1.1", isSecure: false, text: "GET /livez HTTP/1.1\r\nHost: x\r\nx: y" },
    { http: "1.1", isSecure: true, text: "\x16\x03\x01\x10\x00\x01" },
    { http: "1.1 beside 2", isSecure: false, text: "GET /livez HTTP/1.1\r\nHost: x\r\nx: y" },
  ] as const)("times out: HTTP/$http, TLS $isSecure, $said", async ({ text, ...kind }) => {
    const socket = await open(await start(kind, { handshakeTimeoutMs: 30, idleConnectionMs: 600_000 }), text);
    await closed(socket);
  });
});

describe("an established connection", () => {
  it("may stay idle beyond the handshake timeout", async () => {
    const listener = await start({ http: "2", isSecure: true }, { handshakeTimeoutMs: 500 });
    await inSimulatedTime(async () => {
      const session = await openSession(listener);
      const silent = await open(listener);
      await closed(silent);
      expect(await ping(session)).toBe(true);
    });
  });

  it.each([
    { http: "1.1", isSecure: false },
    { http: "1.1", isSecure: true },
    { http: "1.1 beside 2", isSecure: false },
    { http: "1.1 beside 2", isSecure: true },
  ] as const)("stays open between requests: HTTP/$http, TLS $isSecure", async (kind) => {
    const listener = await start(kind, { handshakeTimeoutMs: 500 });
    const { port } = listener.address;
    const socket = kind.isSecure
      ? connectTls({ host: "127.0.0.1", port, ...authority.issue("client") })
      : connect(port, "127.0.0.1");
    onTestFinished(async () => void socket.destroy());
    const ask = async (): Promise<string> => {
      socket.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
      const response = await Promise.race([once(socket, "data"), closed(socket)]);
      return String(response).slice(0, 12);
    };
    await inSimulatedTime(async () => {
      expect(await ask()).toBe("HTTP/1.1 404");
      await once(await open(listener), "close");
      expect(await ask()).toBe("HTTP/1.1 404");
    });
  });

  it("is not evicted while busy, so new ones are refused with one warning", async () => {
    const listener = await start({ http: "2", isSecure: true }, { maxConnections: 2 });
    const sessions = [await openSession(listener), await openSession(listener)];
    for (const session of sessions) {
      session.request({ ":method": "POST", ":path": "/unanswered" }).on("error", () => undefined);
      await ping(session);
    }
    for (let more = 0; more < 3; more += 1) await closed(await open(listener));
    const [firstResponses, secondResponses] = await Promise.all(sessions.map(ping));
    expect({ firstResponses, secondResponses }).toEqual({ firstResponses: true, secondResponses: true });
    expect(listener.logger.lines.filter(({ level }) => level === "warn")).toHaveLength(1);
  });

  it.each([
    { http: "1.1", isSecure: false },
    { http: "1.1", isSecure: true },
    { http: "1.1 beside 2", isSecure: false },
  ] as const)("has 10 s for a request's headers and 2 min for the whole request: %j", async (kind) => {
    // Node.js enforces these timeouts, but checks only every 30 s.
    const requests = vi.fn();
    subscribe("http.server.request.start", requests);
    onTestFinished(async () => void unsubscribe("http.server.request.start", requests));
    const { port } = (await start(kind, {})).address;
    const get = kind.isSecure ? getSecurely : getPlainly;
    const request = get({ host: "127.0.0.1", port, agent: false, ...authority.issue("client") });
    const [response]: IncomingMessage[] = await once(request, "response");
    response?.resume();
    expect(requests.mock.calls).toMatchObject([
      [{ server: { headersTimeout: 10_000, requestTimeout: 120_000 } }, expect.anything()],
    ]);
  });

  it.each([
    [123_000, 123],
    // One second less than a timer's maximum, because Node.js adds one.
    [Number.POSITIVE_INFINITY, 2_147_482],
  ])("takes its keep-alive timeout from idleConnectionMs: %d ms", async (idleConnectionMs, seconds) => {
    const { address } = await start({ http: "1.1 beside 2", isSecure: false }, { idleConnectionMs });
    const { headers } = await fetch(`http://127.0.0.1:${address.port}/`);
    expect(headers.get("keep-alive")).toBe(`timeout=${seconds}`);
  });

  it("is evicted when idle at the connection limit, oldest first", async () => {
    const listener = await start({ http: "2", isSecure: true }, { maxConnections: 3 });
    const busy = await openSession(listener);
    busy.request({ ":method": "POST", ":path": "/unanswered" }).on("error", () => undefined);
    await ping(busy);
    const first = await openSession(listener);
    const second = await openSession(listener);
    const firstClosed = once(first, "close");
    await closed(await open(listener));
    await firstClosed;
    const responses = { busy: await ping(busy), second: await ping(second) };
    expect(responses).toEqual({ busy: true, second: true });
    // The slot is freed shortly after the client sees the close.
    await expect.poll(() => openSession(listener).then(ping, () => false)).toBe(true);
  });

  it("is evicted when idle before a pending handshake is", async () => {
    const listener = await start({ http: "2", isSecure: false }, {});
    const pending = await open(listener);
    const idle = connectHttp2(`http://127.0.0.1:${listener.address.port}`);
    idle.on("error", () => undefined);
    onTestFinished(async () => idle.destroy());
    await once(idle, "remoteSettings");
    // After the PING, the listener has the client's settings too.
    expect(await ping(idle)).toBe(true);
    const left = Promise.race([
      once(idle, "close").then(() => "the idle one"),
      closed(pending).then(() => "the pending one"),
    ]);
    listener.server.emit("drop");
    expect(await left).toBe("the idle one");
  });

  it("is evicted once for each refused connection", async () => {
    const listener = await start({ http: "2", isSecure: true }, {});
    const first = await openSession(listener);
    const second = await openSession(listener);
    const third = await openSession(listener);
    const left = [first, second].map((session) => once(session, "close"));
    for (const _ of left) listener.server.emit("drop");
    await Promise.all(left);
    expect(await ping(third)).toBe(true);
  });

  it("is evicted in least recently used order", async () => {
    const listener = await start({ http: "2", isSecure: true }, { maxConnections: 2 });
    const first = await openSession(listener);
    const second = await openSession(listener);
    const request = first.request({ ":path": "/" });
    await once(request.resume(), "close");
    const left = Promise.race([
      once(first, "close").then(() => "the first"),
      once(second, "close").then(() => "the second"),
    ]);
    await closed(await open(listener));
    expect(await left).toBe("the second");
  });

  it.each(["1.1", "1.1 beside 2"] as const)(
    "is evicted between requests at the connection limit: HTTP/%s",
    async (http) => {
      const listener = await start(
        { http, isSecure: false },
        { maxConnections: 1, idleConnectionMs: 600_000 },
      );
      const request = "GET / HTTP/1.1\r\nHost: x\r\n\r\n";
      const idle = await open(listener, request);
      await once(idle, "data");
      const idleClosed = closed(idle);
      await closed(await open(listener));
      await idleClosed;
      expect(String(await once(await open(listener, request), "data"))).toMatch(/^HTTP\/1.1 404/);
    },
  );

  it("may cancel many calls, but is closed when it exceeds the reset limit", async () => {
    const cancelled = async (limits: Partial<TransportLimits>, count: number): Promise<boolean> => {
      const session = await openSession(await start({ http: "2", isSecure: true }, limits));
      for (let call = 0; call < count && !session.destroyed; call += 1) {
        // Node.js 24 and later would close the connection themselves after 1,000 responses to cancelled calls.
        const stream = session.request({ ":method": "POST", ":path": "/unanswered" });
        stream.on("error", () => undefined);
        stream.close(constants.NGHTTP2_CANCEL);
        if (call % 100 === 0) await ping(session);
      }
      return await ping(session);
    };
    expect(await cancelled({}, 3_000)).toBe(true);
    expect(await cancelled({ streamResetBurst: 10, streamResetsPerSecond: 1 }, 3_000)).toBe(false);
  });
});
