// Tests the session's state transitions on real sockets, and that no late event from a session crashes the process.

import { once } from "node:events";
import { createServer, type Http2Server, type ServerHttp2Session, type ServerHttp2Stream } from "node:http2";
import type { AddressInfo } from "node:net";
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import { Http2Session, type Http2SessionLimits } from "../../../src/rpc/sessions/http2-session.js";
import { classifyFailure, classifyReset, TransportError } from "../../../src/rpc/transport-errors.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import type { Clock } from "../../../src/util/clock.js";
import { systemClock } from "../../raft/transport/support/doubles.js";
import { freePorts } from "../../support/ports.js";
import { rawServer } from "../../support/raw-server.js";
import { relayTo } from "../../support/relay.js";
import { type Frame, FrameSplitter, PREFACE, SETTINGS, Type, uint32 } from "../http2/raw-client.js";

// Timeouts that should never fire are far longer than any test, so that a busy machine changes nothing.
const LIMITS: Http2SessionLimits = {
  connectTimeoutMs: 20_000,
  pingIntervalMs: 20_000,
  pingTimeoutMs: 20_000,
  backoffMinMs: 40,
  backoffMaxMs: 160,
  streamWindowBytes: 1 << 20,
  sessionWindowBytes: 1 << 22,
  closeGraceMs: 200,
};
const SHORT_TIMEOUTS = { connectTimeoutMs: 100, pingIntervalMs: 60, pingTimeoutMs: 60 };

const cleanups: (() => Promise<void>)[] = [];
const uncaught: unknown[] = [];
const noteUncaught = (error: unknown): void => {
  uncaught.push(error);
};

beforeEach(() => {
  uncaught.length = 0;
  process.on("uncaughtException", noteUncaught);
  process.on("unhandledRejection", noteUncaught);
});

afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
  await new Promise((resolve) => setImmediate(resolve));
  process.off("uncaughtException", noteUncaught);
  process.off("unhandledRejection", noteUncaught);
  expect(uncaught).toEqual([]);
});

interface RespondingServer {
  readonly port: number;
  readonly sessions: Set<ServerHttp2Session>;
  readonly server: Http2Server;
}

/** Responds to every call with an empty 200, unless `responds` is false. */
async function respondingServer(
  options: { responds: boolean } = { responds: true },
): Promise<RespondingServer> {
  const sessions = new Set<ServerHttp2Session>();
  const server = createServer();
  server.on("session", (session) => {
    sessions.add(session);
    session.on("error", () => {});
    session.on("close", () => sessions.delete(session));
  });
  server.on("stream", (stream: ServerHttp2Stream) => {
    stream.on("error", () => {});
    stream.resume();
    if (!options.responds) return;
    stream.respond({ ":status": 200 }, { endStream: true });
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  cleanups.push(async () => {
    for (const session of sessions) session.destroy();
    await new Promise<void>((resolve) => server.close(() => resolve()));
  });
  return { port: (server.address() as AddressInfo).port, sessions, server };
}

function sessionTo(port: number, limits: Partial<Http2SessionLimits> = {}, random = () => 0): Http2Session {
  const session = new Http2Session({
    authority: `http://127.0.0.1:${port}`,
    clock: systemClock,
    random,
    limits: { ...LIMITS, ...limits },
  });
  cleanups.push(() => session.close());
  return session;
}

/** Sends a small request and waits for the end of its response. */
async function call(session: Http2Session, deadlineMs = 1_000): Promise<void> {
  const stream = await session.request("POST", "/any", {});
  await new Promise<void>((resolve, reject) => {
    const timer = setTimeout(() => reject(new TransportError("deadline", "no response")), deadlineMs);
    let responded = false;
    stream.on("error", reject);
    stream.on("response", () => {
      responded = true;
      session.notifyResponseByteRead(stream);
    });
    stream.on("close", () => {
      clearTimeout(timer);
      if (responded) resolve();
      else reject(new TransportError(classifyReset(stream.rstCode), "the stream ended"));
    });
    stream.resume();
    stream.end(new Uint8Array(10));
  });
}

async function failureKindOf(work: Promise<unknown>): Promise<string> {
  try {
    await work;
  } catch (error) {
    return classifyFailure(error);
  }
  return "none";
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** On a busy machine, the short timeouts of these tests can also fail a call to a healthy peer. */
async function callUntilResponse(session: Http2Session): Promise<void> {
  while ((await failureKindOf(call(session))) !== "none") await sleep(10);
}

describe("a session", () => {
  it("does not mistake its own blocked event loop for a connect timeout", async () => {
    const server = await respondingServer();
    const session = sessionTo(server.port, { connectTimeoutMs: 1_000 });
    const called = call(session);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_100);
    await called;
    expect(session.state).toBe("ready");
  });

  it("backs off exponentially with jitter, up to the maximum", async () => {
    const port = (await freePorts(1))[0] ?? 0;
    for (const [random, expected] of [
      [0, [20, 40, 80, 80]],
      [0.999, [40, 80, 160, 160]],
    ] as const) {
      let nowMs = 0;
      const session = new Http2Session({
        authority: `http://127.0.0.1:${port}`,
        clock: { ...systemClock, nowMs: () => nowMs },
        random: () => random,
        limits: LIMITS,
      });
      for (const _ of ["at first", "after a reset"]) {
        for (const waitMs of expected) {
          const dialling = failureKindOf(call(session));
          expect(session.state).toBe("connecting");
          await dialling;
          nowMs += waitMs - 1;
          await failureKindOf(call(session));
          expect(session.state).toBe("backingOff");
          nowMs += 1;
        }
        session.reset(new TransportError("killed", "the peer restarted"));
      }
    }
  });

  it("resets its backoff after the peer responds", async () => {
    const server = await respondingServer();
    const proxy = await relayTo(server.port);
    proxy.reject();
    cleanups.push(() => proxy.close());
    let nowMs = 0;
    const session = new Http2Session({
      authority: `http://127.0.0.1:${proxy.port}`,
      clock: { ...systemClock, nowMs: () => nowMs },
      random: () => 0,
      limits: LIMITS,
    });
    cleanups.push(() => session.close());
    for (const waitMs of [20, 40, 80]) {
      await failureKindOf(call(session));
      nowMs += waitMs;
    }
    proxy.resume();
    await call(session, 60_000);
    proxy.reject();
    for (const each of server.sessions) each.close();
    await expect.poll(() => session.state, { interval: 1 }).toBe("idle");
    const dials = proxy.accepted();
    await failureKindOf(call(session));
    nowMs += 20;
    await failureKindOf(call(session));
    expect(proxy.accepted()).toBe(dials + 2);
  });

  it("reports a peer that is not an HTTP/2 server", async () => {
    const other = await rawServer((socket) => socket.end("HTTP/1.1 400 Bad Request\r\n\r\n"));
    cleanups.push(() => other.close());
    const session = sessionTo(other.port);
    expect(await failureKindOf(call(session))).toBe("refused");
    await expect(call(session)).rejects.toThrow(/before the HTTP\/2 handshake: is it a --listen address/);
  });

  it("keeps pinging after a PING was acknowledged", async () => {
    const clock = new ManualClock();
    const server = await respondingServer();
    const wire = await relayTo(server.port);
    cleanups.push(() => wire.close());
    const session = new Http2Session({
      authority: `http://127.0.0.1:${wire.port}`,
      clock,
      random: () => 0,
      limits: LIMITS,
    });
    await call(session, 60_000);
    const [first] = server.sessions;
    if (first === undefined) throw new Error("no client has connected");
    const asked = once(first, "ping");
    await clock.advance(LIMITS.pingIntervalMs);
    await asked;
    // This response arrives after the PING's acknowledgement.
    await call(session, 60_000);
    wire.freeze();
    await clock.advance(LIMITS.pingIntervalMs + LIMITS.pingTimeoutMs);
    expect(session.state).toBe("backingOff");
  });

  it.each([
    ["its own", "ready"],
    ["another", "backingOff"],
  ])("after data on %s connection while PINGs fail, is %s", async (whose, state) => {
    const clock = new ManualClock();
    const options = { responds: true };
    const [server, other] = [await respondingServer(options), await respondingServer(options)];
    const wire = await relayTo(server.port);
    cleanups.push(() => wire.close());
    const authority = `http://127.0.0.1:${wire.port}`;
    const session = new Http2Session({ authority, clock, random: () => 0, limits: LIMITS });
    await call(session, 60_000);
    options.responds = false;
    const stream = await (whose === "another" ? sessionTo(other.port) : session).request("POST", "/any", {});
    stream.on("error", () => {}).resume();
    wire.freeze();
    for (let passedMs = 0; passedMs <= LIMITS.pingIntervalMs + LIMITS.pingTimeoutMs; passedMs += 5_000) {
      await clock.advance(5_000);
      session.notifyResponseByteRead(stream);
    }
    expect(session.state).toBe(state);
  });

  /** Connects a session on manual time, and then blocks its connection. */
  async function blockedSession(carriesUploads: boolean) {
    const clock = new ManualClock();
    const wire = await relayTo((await respondingServer({ responds: false })).port);
    cleanups.push(() => wire.close());
    const authority = `http://127.0.0.1:${wire.port}`;
    const session = new Http2Session({ authority, clock, random: () => 0, limits: LIMITS, carriesUploads });
    const stream = await session.request("POST", "/any", {});
    stream.on("error", () => {});
    wire.freeze();
    return { clock, session, stream };
  }

  it("stays connected while response data arrives ahead of a PING's acknowledgement", async () => {
    const { clock, session, stream } = await blockedSession(false);
    await clock.advance(LIMITS.pingIntervalMs + LIMITS.pingTimeoutMs / 2);
    session.notifyResponseByteRead(stream);
    await clock.advance(LIMITS.pingTimeoutMs);
    expect(session.state).toBe("ready");
    await clock.advance(LIMITS.pingTimeoutMs);
    expect(session.state).toBe("backingOff");
  });

  it.each([
    [true, "ready"],
    [false, "backingOff"],
  ])(
    "allows for request data ahead of a PING only if it carries uploads (%s)",
    async (carriesUploads, state) => {
      const { clock, session, stream } = await blockedSession(carriesUploads);
      await new Promise((resolve) => stream.write(new Uint8Array(60_000), resolve));
      await clock.advance(LIMITS.pingIntervalMs + LIMITS.pingTimeoutMs + 100);
      expect(session.state).toBe(state);
      await clock.advance(1_000);
      expect(session.state).toBe("backingOff");
    },
  );

  it("reads pending input before it declares a PING timeout", async () => {
    const time = new ManualClock();
    const later: (() => void)[] = [];
    const clock: Clock = {
      nowMs: () => time.nowMs(),
      every: (periodMs, run) => time.every(periodMs, run),
      // The PING timeout expires before any input can be read.
      after: (delayMs, run) => {
        if (delayMs === LIMITS.pingTimeoutMs) run();
        return () => undefined;
      },
      soon: (run) => later.push(run),
    };
    const server = await respondingServer();
    const authority = `http://127.0.0.1:${server.port}`;
    const session = new Http2Session({ authority, clock, random: () => 0, limits: LIMITS });
    cleanups.push(() => session.close());
    await call(session, 60_000);
    await time.advance(LIMITS.pingIntervalMs);
    expect(later).toHaveLength(1);
    // This response arrives after the PING's acknowledgement.
    await call(session, 60_000);
    for (const run of later) run();
    expect(session.state).toBe("ready");
  });

  it("backs off from a peer that closes connections before responding", async () => {
    const shortLived = await rawServer((socket) => socket.end(SETTINGS));
    cleanups.push(() => shortLived.close());
    const session = sessionTo(shortLived.port, { backoffMinMs: 60_000, backoffMaxMs: 60_000 });
    expect(await failureKindOf(call(session))).not.toBe("none");
    await expect.poll(() => session.state, { interval: 1 }).toBe("backingOff");
    await failureKindOf(call(session));
    expect(shortLived.accepted()).toBe(1);
  });

  it("survives immediate retries while PINGs go unanswered", async () => {
    // The scenario in which connect-node's own session manager throws uncaught.
    const server = await respondingServer();
    const wire = await relayTo(server.port);
    cleanups.push(() => wire.close());
    const session = sessionTo(wire.port, { ...SHORT_TIMEOUTS, backoffMinMs: 1, backoffMaxMs: 1 });
    await callUntilResponse(session);
    wire.freeze();
    const failures: string[] = [];
    for (let attempt = 0; attempt < 30; attempt += 1) {
      failures.push(await failureKindOf(Promise.race([call(session, 200), call(session, 200)])));
    }
    expect(failures).not.toContain("none");
    wire.cut();
  });

  it("redials after GOAWAY and lets open calls finish on the old connection", async () => {
    const server = await respondingServer({ responds: false });
    const session = sessionTo(server.port);
    const arrived = once(server.server, "stream");
    const open = call(session);
    const [stream]: ServerHttp2Stream[] = await arrived;
    const [first] = server.sessions;
    first?.goaway();
    while (session.state === "ready") await sleep(1);
    const second = once(server.server, "stream");
    const next = call(session);
    const [secondStream]: ServerHttp2Stream[] = await second;
    expect(secondStream?.session).not.toBe(first);
    stream?.respond({ ":status": 200 }, { endStream: true });
    secondStream?.respond({ ":status": 200 }, { endStream: true });
    await Promise.all([open, next]);
  });

  it("fails calls that race with a GOAWAY as closing, so one retry suffices", async () => {
    const server = await respondingServer();
    const session = sessionTo(server.port, { backoffMinMs: 0.01, backoffMaxMs: 0.01 });
    await call(session);
    const failures = new Set<string>();
    for (let round = 0; round < 100; round += 1) {
      const pending = failureKindOf(call(session));
      for (const each of server.sessions) each.close();
      failures.add(await pending);
      expect(await failureKindOf(call(session))).toBe("none");
    }
    failures.delete("none");
    expect([...failures]).toEqual(["closing"]);
  });

  it("fails open calls at once when it is reset, and dials without waiting", async () => {
    const server = await respondingServer({ responds: false });
    const session = sessionTo(server.port);
    const pending = failureKindOf(call(session, 5_000));
    while (session.state !== "ready") await sleep(1);
    session.reset(new TransportError("killed", "the peer restarted"));
    expect(await pending).toBe("killed");
    expect(session.state).toBe("idle");
  });

  it("destroys its streams one turn after a reset, to avoid a hang in Node.js", async () => {
    const server = await respondingServer({ responds: false });
    const session = sessionTo(server.port);
    const stream = await session.request("POST", "/any", {});
    const ended = new Promise((resolve) => stream.once("error", resolve));
    const reason = new TransportError("killed", "the peer restarted");
    session.reset(reason);
    expect(stream.destroyed).toBe(false);
    expect(await ended).toBe(reason);
  });

  it("terminates unfinished calls on close and rejects later ones", async () => {
    const server = await respondingServer({ responds: false });
    const session = sessionTo(server.port, { closeGraceMs: 30 });
    const pending = failureKindOf(call(session, 5_000));
    while (session.state !== "ready") await sleep(1);
    await session.close();
    expect(await pending).toBe("stopped");
    expect(await failureKindOf(call(session))).toBe("stopped");
  });

  it("also closes its draining connections on close", async () => {
    const server = await respondingServer({ responds: false });
    const session = sessionTo(server.port, { closeGraceMs: 30 });
    const arrived = once(server.server, "stream");
    const pending = failureKindOf(call(session, 60_000));
    await arrived;
    for (const each of server.sessions) each.goaway();
    await expect.poll(() => session.state, { interval: 1 }).toBe("idle");
    await session.close();
    expect(await pending).toBe("stopped");
  });

  it("announces the configured receive windows", async () => {
    const received: Frame[] = [];
    const peer = await rawServer((socket) => {
      const frames = new FrameSplitter();
      let preface = PREFACE.length;
      socket.on("data", (piece: Buffer) => {
        frames.push(piece.subarray(preface));
        preface = Math.max(0, preface - piece.length);
        for (let next = frames.take(); next !== undefined; next = frames.take()) received.push(next);
      });
      socket.write(SETTINGS);
    });
    cleanups.push(() => peer.close());
    await sessionTo(peer.port).maxStreams();
    const payloadOf = (type: number) => received.find((frame) => frame.type === type)?.payload;
    // The update adds to the connection's initial window of 65,535 bytes.
    await expect
      .poll(() => payloadOf(Type.windowUpdate)?.readUInt32BE(), { interval: 1 })
      .toBe(LIMITS.sessionWindowBytes - 65_535);
    const settings = payloadOf(Type.settings)?.toString("hex").match(/.{12}/g);
    expect(settings).toContain(`0004${uint32(LIMITS.streamWindowBytes).toString("hex")}`);
  });

  it.each([
    ["reset", "killed", "idle"],
    ["close", "stopped", "closed"],
  ] as const)("fails calls that wait for the connection on %s", async (event, failure, state) => {
    const silent = await rawServer();
    cleanups.push(() => silent.close());
    const clock = new ManualClock();
    const authority = `http://127.0.0.1:${silent.port}`;
    const session = new Http2Session({ authority, clock, random: () => 0, limits: LIMITS });
    cleanups.push(() => session.close());
    const calls = [failureKindOf(call(session)), failureKindOf(session.maxStreams())];
    await expect.poll(silent.accepted).toBe(1);
    if (event === "reset") session.reset(new TransportError("killed", "the peer restarted"));
    else await session.close();
    expect(await Promise.all(calls)).toEqual([failure, failure]);
    expect([session.state, clock.timerCount]).toEqual([state, 0]);
    const next = failureKindOf(call(session));
    await (event === "reset" ? expect.poll(silent.accepted).toBe(2) : next);
    expect(session.state).toBe(event === "reset" ? "connecting" : "closed");
  });

  it.each(["reset", "endBackoff"] as const)("dials at once after %s ends its backoff", async (event) => {
    const refusing = await rawServer((socket) => socket.destroy());
    cleanups.push(() => refusing.close());
    const session = sessionTo(refusing.port, { backoffMinMs: 60_000, backoffMaxMs: 60_000 });
    for (const dials of [1, 2]) {
      expect(await failureKindOf(call(session))).toBe("refused");
      expect([session.state, refusing.accepted()]).toEqual(["backingOff", dials]);
      if (event === "reset") session.reset(new TransportError("killed", "the peer restarted"));
      else session.endBackoff();
      expect(session.state).toBe("idle");
    }
  });

  it("reports each lost connection once and keeps no timer while disconnected", async () => {
    const server = await respondingServer();
    const clock = new ManualClock();
    let losses = 0;
    const session = new Http2Session({
      authority: `http://127.0.0.1:${server.port}`,
      clock,
      random: () => 0,
      limits: LIMITS,
      onDisconnect: () => {
        losses += 1;
      },
    });
    cleanups.push(() => session.close());
    for (const [nth, end] of (["goaway", "close", "destroy"] as const).entries()) {
      await call(session);
      expect(clock.timerCount).toBe(1);
      const { connection } = session;
      for (const each of server.sessions) each[end]();
      await expect.poll(() => losses).toBe(nth + 1);
      expect([session.connection === undefined, clock.timerCount]).toEqual([true, 0]);
      session.reset(new TransportError("killed", "the peer restarted"));
      await call(session);
      expect(session.connection === connection).toBe(false);
      await expect.poll(() => losses).toBe(nth + 1);
    }
  });
});
