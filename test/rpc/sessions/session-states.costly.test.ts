// Tests the exact conditions of each state transition of a session, using a manual clock.

import { once } from "node:events";
import type { Http2Session, ServerHttp2Stream } from "node:http2";
import type { Socket } from "node:net";
import { describe, expect, it } from "vitest";
import type { Http2SessionOptions } from "../../../src/rpc/sessions/http2-session.js";
import { SharedSession } from "../../../src/rpc/sessions/shared-session.js";
import { EarlierFailure, TransportError } from "../../../src/rpc/transport-errors.js";
import { expectSoon, stateOf } from "../../raft/transport/support/waiting.js";
import { failureOf } from "../../support/failure.js";
import { freePorts } from "../../support/ports.js";
import { rawServer } from "../../support/raw-server.js";
import { relayTo } from "../../support/relay.js";
import {
  SESSION_LIMITS as LIMITS,
  type OpenStream,
  scriptedServer,
  sessionWithManualClock,
} from "../support/scripted-server.js";

const MIB = 1024 * 1024;
const SLOW_LINK_MS = 5_000;
const SLOW_LINK_BYTES_PER_MS = 125;
const EMPTY_SETTINGS = Uint8Array.of(0, 0, 0, 4, 0, 0, 0, 0, 0);
const RESTARTED = new TransportError("killed", "the peer restarted");

async function end({ here, there }: OpenStream): Promise<void> {
  there.respond({ ":status": 200 }, { endStream: true });
  await once(here.resume().end(), "close");
}

/** Creates a ready session with one open stream. */
async function open() {
  const server = await scriptedServer();
  const wire = await relayTo(server.port);
  let losses = 0;
  const onDisconnect = () => {
    losses += 1;
  };
  const { clock, session } = sessionWithManualClock(wire.port, { onDisconnect });
  const request = () => server.streamOf(session.request("POST", "/any", {}));
  return { server, wire, clock, session, request, stream: await request(), losses: () => losses };
}

/** Creates a session with a pending write of 100 MiB, to a peer that reads only when the test says so. */
async function writing(options: Partial<Http2SessionOptions> = {}) {
  // SETTINGS and WINDOW_UPDATE, which both allow 1 GiB.
  const preface = Buffer.from("000006040000000000000440000000" + "00000408000000000040000000", "hex");
  const sockets: Socket[] = [];
  const server = await rawServer((socket) => sockets.push(socket.pause()) && socket.write(preface));
  const { clock, session } = sessionWithManualClock(server.port, options);
  const stream = (await session.request("POST", "/any", {})).on("error", () => {});
  stream.write(Buffer.alloc(100 * MIB));
  const connection = stream.session ?? expect.fail();
  await expectSoon(clock, () => connection.socket.bytesWritten).toBeGreaterThan(100 * MIB);
  const socket = sockets[0] ?? expect.fail();
  /** Reads more than the kernels' buffers hold. */
  const readMore = async (): Promise<void> => {
    for (const end = socket.bytesRead + 20 * MIB; socket.bytesRead < end;)
      if (socket.read() === null) await once(socket, "readable");
  };
  return { clock, session, connection, readMore };
}

/** Node.js emits this event once the socket is closed. */
function closeOf(connection: Http2Session | undefined): Promise<void> {
  return new Promise((resolve) => connection?.once("close", resolve));
}

describe("a drained session", () => {
  it("closes after its last stream", async () => {
    const { clock, session, request, stream } = await open();
    const last = await request();
    const connection = stream.here.session;
    const drained = session.drain();
    await end(stream);
    expect(await stateOf(drained)).toBe("pending");
    await end(last);
    await drained;
    expect([connection?.destroyed, clock.timerCount]).toEqual([true, 0]);
  });

  it("stays open for a patient call while the peer is silent", async () => {
    const { wire, clock, session, stream } = await open();
    stream.here.on("error", () => {});
    const call = new AbortController();
    const silences: unknown[] = [];
    void session.keepOpenFor(once(call.signal, "abort"), (silence) => silences.push(silence));
    void session.drain();
    wire.freeze();
    await clock.advance(LIMITS.pingIntervalMs + 2 * LIMITS.pingTimeoutMs);
    expect([silences.length, stream.here.destroyed]).toEqual([1, false]);
    call.abort();
    await expectSoon(clock, () => stream.here.destroyed).toBe(true);
  });

  it("fails its streams if the peer freezes", async () => {
    const { wire, clock, session, stream } = await open();
    stream.here.on("error", () => {});
    void session.drain();
    wire.freeze();
    await clock.advance(LIMITS.pingIntervalMs + LIMITS.pingTimeoutMs);
    await expectSoon(clock, () => stream.here.destroyed).toBe(true);
    expect([session.state, clock.timerCount]).toEqual(["closed", 0]);
  });
});

describe("a session that has received GOAWAY", () => {
  async function afterGoaway() {
    const opened = await open();
    const { server, clock, session, stream } = opened;
    stream.here.on("error", () => {});
    server.sessions[0]?.goaway();
    await expectSoon(clock, () => session.state).toBe("idle");
    return opened;
  }

  it("keeps a silent stream for as long as its peer acknowledges the probes", async () => {
    const { wire, clock, stream } = await afterGoaway();
    const connection = stream.here.session ?? expect.fail();
    for (const round of [1, 2, 3]) {
      wire.freeze();
      await clock.advance(7 * LIMITS.pingIntervalMs);
      expect(connection.pendingSettingsAck, `round ${round}`).toBe(true);
      wire.resume();
      await once(connection, "localSettings");
    }
    expect(stream.here.destroyed).toBe(false);
  });

  it("sends no probe while data arrives, although nobody reads it", async () => {
    const { clock, stream } = await afterGoaway();
    const { socket } = stream.here.session ?? expect.fail();
    stream.there.respond({ ":status": 200 });
    for (let count = 0; count < 10; count += 1) {
      const { bytesRead } = socket;
      stream.there.write("x");
      await expectSoon(clock, () => socket.bytesRead).toBeGreaterThan(bytesRead);
      await clock.advance(4 * LIMITS.pingIntervalMs);
      expect(stream.here.session?.pendingSettingsAck).toBe(false);
    }
  });

  it("fails its streams if the connection dies", async () => {
    const { wire, clock, stream } = await afterGoaway();
    wire.freeze();
    await clock.advance(7 * LIMITS.pingIntervalMs + LIMITS.pingTimeoutMs + SLOW_LINK_MS);
    await expectSoon(clock, () => [stream.here.destroyed, clock.timerCount]).toEqual([true, 0]);
  });
});

describe("a connecting session", () => {
  async function dialling(onConnection?: (socket: Socket) => void) {
    const server = await rawServer(onConnection);
    const losses: string[] = [];
    const { clock, session } = sessionWithManualClock(server.port, {
      onDisconnect: () => losses.push("lost"),
    });
    return { clock, session, losses, failure: failureOf(session.maxStreams()) };
  }

  it("times out at connectTimeoutMs without reporting a disconnect", async () => {
    const sockets: Socket[] = [];
    const { clock, session, losses, failure } = await dialling((socket) =>
      socket.once("data", () => sockets.push(socket)),
    );
    await expectSoon(clock, () => sockets).toHaveLength(1);
    await clock.advance(LIMITS.connectTimeoutMs - 1);
    session.endBackoff();
    expect(session.state).toBe("connecting");
    await clock.advance(1);
    expect(await failure).toMatchObject({ failure: "frozen" });
    await clock.advance(SLOW_LINK_MS);
    expect([losses, clock.timerCount]).toEqual([[], 0]);
  });

  it("reports a reset as refused, then as an earlier failure during backoff", async () => {
    const { session, failure } = await dialling((socket) =>
      socket.once("data", () => socket.resetAndDestroy()),
    );
    const first = await failure;
    expect(first).toMatchObject({ failure: "refused" });
    expect(first).not.toBeInstanceOf(EarlierFailure);
    const again = await failureOf(session.maxStreams());
    expect(again).toBeInstanceOf(EarlierFailure);
    expect(again).toMatchObject({ failure: "refused", cause: first });
  });

  it("keeps the socket's error as the cause", async () => {
    const [port = 0] = await freePorts(1);
    expect(await failureOf(sessionWithManualClock(port).session.maxStreams())).toMatchObject({
      cause: { code: "ECONNREFUSED" },
    });
  });

  it.each(["time", "reset", "close"])("closes its socket when ended by: %s", async (event) => {
    const sockets: Socket[] = [];
    const { clock, session } = await dialling((socket) => sockets.push(socket.resume()));
    await expectSoon(clock, () => sockets).toHaveLength(1);
    if (event === "time") await clock.advance(SLOW_LINK_MS);
    else if (event === "reset") session.reset(RESTARTED);
    else await session.close();
    await expectSoon(clock, () => sockets[0]?.destroyed).toBe(true);
  });
});

describe("a session on a slow link", () => {
  /** Resolves when the first call has timed out on a connection whose peer has accepted it, and sends nothing. */
  async function overdue() {
    const wire = await relayTo((await scriptedServer()).port);
    wire.freeze();
    const { clock, session } = sessionWithManualClock(wire.port);
    const failure = failureOf(session.maxStreams());
    await expectSoon(clock, () => wire.accepted()).toBe(1);
    await new Promise((resolve) => setImmediate(resolve));
    await clock.advance(LIMITS.connectTimeoutMs);
    expect(await failure).toMatchObject({ failure: "frozen" });
    return { wire, clock, session };
  }

  it("fails calls at connectTimeoutMs, but completes the connection for their retries", async () => {
    const { wire, clock, session } = await overdue();
    expect(await failureOf(session.maxStreams())).toMatchObject({ failure: "frozen" });
    wire.resume();
    await expectSoon(clock, () => session.state).toBe("ready");
    expect([await session.maxStreams(), wire.accepted()]).toEqual([100, 1]);
  });

  it("races every overdue handshake, however many have failed", async () => {
    const sockets: Socket[] = [];
    const server = await rawServer((socket) => socket.once("data", () => sockets.push(socket)));
    const { clock, session } = sessionWithManualClock(server.port);
    for (let dials = 1; dials <= 12; dials += 1) {
      session.endBackoff();
      const failure = failureOf(session.maxStreams());
      await expectSoon(clock, () => sockets).toHaveLength(dials);
      await clock.advance(LIMITS.connectTimeoutMs);
      expect(await failure).toMatchObject({ failure: "frozen" });
    }
    // The first handshake has reached its own limit, and the next overdue one has taken its place.
    await expectSoon(clock, () => sockets.filter(({ destroyed }) => !destroyed)).toEqual([sockets[9]]);
  });

  it.each([
    ["wins if it completes first", 0],
    ["is closed if the next one completes first", 1],
  ])("keeps an overdue handshake, which %s", async (_, winner) => {
    const sockets: Socket[] = [];
    const server = await rawServer((socket) => socket.once("data", () => sockets.push(socket)));
    const { clock, session } = sessionWithManualClock(server.port);
    const failure = failureOf(session.maxStreams());
    await expectSoon(clock, () => sockets).toHaveLength(1);
    await clock.advance(LIMITS.connectTimeoutMs);
    await failure;
    session.endBackoff();
    const retry = session.maxStreams();
    await expectSoon(clock, () => sockets).toHaveLength(2);
    sockets[winner]?.write(EMPTY_SETTINGS);
    await expectSoon(clock, () => sockets[1 - winner]?.destroyed).toBe(true);
    await retry;
    expect([session.state, sockets[winner]?.destroyed]).toEqual(["ready", false]);
    session.reset(RESTARTED);
    expect(clock.timerCount).toBe(0);
  });

  it.each<[string, { timeouts: number; reset?: number; open: number[]; winner: number }]>([
    ["the overdue handshake completes", { timeouts: 1, open: [0, 1], winner: 0 }],
    ["a second handshake overtakes it", { timeouts: 1, open: [0, 1], winner: 1 }],
    ["the second handshake is reset", { timeouts: 1, reset: 1, open: [0], winner: 0 }],
    ["the first handshake is reset", { timeouts: 1, reset: 0, open: [1], winner: 1 }],
    ["the first handshake outlasts three more", { timeouts: 3, open: [0, 3], winner: 0 }],
    ["only the sixth handshake completes", { timeouts: 5, open: [0, 5], winner: 5 }],
  ])("a call that waits for a slow link succeeds if %s", async (_, { timeouts, reset, open, winner }) => {
    const sockets: Socket[] = [];
    const server = await rawServer((socket) => socket.once("data", () => sockets.push(socket)));
    const { clock, session } = sessionWithManualClock(server.port, { awaitsSlowHandshake: () => true });
    const openSockets = () => sockets.flatMap(({ destroyed }, at) => (destroyed ? [] : [at]));
    const call = session.maxStreams();
    for (let passed = 0; passed <= timeouts; passed += 1) {
      if (passed > 0) await clock.advance(LIMITS.connectTimeoutMs);
      await expectSoon(clock, () => sockets).toHaveLength(passed + 1);
    }
    if (reset !== undefined) {
      sockets[reset]?.resetAndDestroy();
      // Only the session's timers show that it has noticed: each handshake has one.
      await expectSoon(clock, () => clock.timerCount).toBe(1);
    }
    await expectSoon(clock, openSockets).toEqual(open);
    sockets[winner]?.write(EMPTY_SETTINGS);
    await expectSoon(clock, openSockets).toEqual([winner]);
    await call;
    expect(session.state).toBe("ready");
  });

  it("gives the connection up at its own limit", async () => {
    const { clock, session } = await overdue();
    await clock.advance(SLOW_LINK_MS - LIMITS.connectTimeoutMs - 1);
    expect(clock.timerCount).toBe(1);
    await clock.advance(1);
    expect([session.state, clock.timerCount]).toEqual(["backingOff", 0]);
  });
});

describe("a silent session with a patient call", () => {
  async function silent() {
    const opened = await open();
    const { wire, clock, session, stream } = opened;
    const silences: TransportError[] = [];
    const response = session.keepOpenFor(once(stream.here, "response"), (error) => silences.push(error));
    wire.freeze();
    await clock.advance(LIMITS.pingIntervalMs + LIMITS.pingTimeoutMs);
    expect([session.state, silences]).toMatchObject(["backingOff", [{ failure: "frozen" }]]);
    return { ...opened, response };
  }

  it("delivers a late response, and is closed then", async () => {
    const { wire, clock, stream, response } = await silent();
    stream.there.respond({ ":status": 200 });
    wire.resume();
    expect((await response)[0]).toMatchObject({ ":status": 200 });
    await expectSoon(clock, () => stream.here.destroyed).toBe(true);
    expect(clock.timerCount).toBe(0);
  });

  it("is closed if no response arrives", async () => {
    const { clock, response } = await silent();
    const failure = failureOf(response);
    await clock.advance(60_000);
    expect(await failure).toMatchObject({ failure: "frozen" });
  });
});

describe("a ready session", () => {
  it("is replaced before its stream ids run out, and closes with its last stream", async () => {
    const { server, session, stream, losses } = await open();
    const connection = stream.here.session ?? expect.fail();
    const closed = closeOf(connection);
    Reflect.get(connection, "setNextStreamID").call(connection, 2 ** 31 - 9);
    const respond = (there: ServerHttp2Stream) => there.respond({ ":status": 200 }, { endStream: true });
    server.sessions[0]?.on("stream", respond);
    const last = await Promise.all([1, 2, 3].map(() => session.request("POST", "/any", {})));
    await Promise.all(last.map((here) => once(here.resume().end(), "response")));
    const next = await server.streamOf(session.request("POST", "/any", {}));
    expect([next.here.id, session.isCurrent(stream.here), connection.closed, losses()]).toEqual([
      1,
      false,
      false,
      0,
    ]);
    await end(stream);
    await closed;
  });

  it("opens streams with the given options and disables server push", async () => {
    const { server, session } = await open();
    const { here, there, headers } = await server.streamOf(
      session.request("PUT", "/a", { ":path": "/b", token: "t" }, { endStream: true }),
    );
    expect(headers).toMatchObject({ ":method": "PUT", ":path": "/a", token: "t" });
    expect([here.writableEnded, there.pushAllowed, await session.maxStreams()]).toEqual([true, false, 100]);
    session.endBackoff();
    expect(session.state).toBe("ready");
  });

  it("keeps reading while the windows of many unread streams are full", async () => {
    const server = await scriptedServer();
    const { session } = sessionWithManualClock(server.port);
    const window = Buffer.alloc(LIMITS.streamWindowBytes);
    for (let unread = 0; unread < 160 * MIB; unread += window.length) {
      const { there } = await server.streamOf(session.request("POST", "/any", {}));
      there.respond({ ":status": 200 });
      await new Promise((resolve) => there.write(window, resolve));
    }
    const last = await server.streamOf(session.request("POST", "/any", {}));
    await end(last);
    expect([last.here.rstCode, server.sessions.length]).toEqual([0, 1]);
  });

  it("sends one PING after a silent interval and fails at pingTimeoutMs", async () => {
    const { wire, clock, session, losses } = await open();
    wire.freeze();
    await clock.advance(LIMITS.pingIntervalMs + LIMITS.pingTimeoutMs - 1);
    expect([session.state, clock.timerCount]).toEqual(["ready", 2]);
    await clock.advance(1);
    expect([session.state, clock.timerCount, losses()]).toEqual(["backingOff", 0, 1]);
  });

  it("counts a PING acknowledgement as a sign of life", async () => {
    const { wire, clock, session } = await open();
    wire.freeze();
    await clock.advance(1.5 * LIMITS.pingIntervalMs);
    wire.resume();
    await expectSoon(clock, () => clock.timerCount).toBe(1);
    wire.freeze();
    // The acknowledgement arrived half an interval before the next check.
    await clock.advance(0.5 * LIMITS.pingIntervalMs + LIMITS.pingTimeoutMs);
    expect(session.state).toBe("ready");
  });

  it.each([
    { queuedMs: 0, outcome: "is acknowledged", allowanceMs: 0 },
    { queuedMs: 3_000, outcome: "is acknowledged", allowanceMs: 3_000 },
    { queuedMs: 8_000, outcome: "is acknowledged", allowanceMs: 5_000 },
    { queuedMs: 3_000, outcome: "is still in flight", allowanceMs: 3_000 },
    { queuedMs: 3_000, outcome: "is followed by a quick one", allowanceMs: 0 },
  ])(
    "waits $allowanceMs ms longer if a PING was queued behind a download for $queuedMs ms, and $outcome",
    async ({ queuedMs, outcome, allowanceMs }) => {
      const { wire, clock, session, stream } = await open();
      const connection = stream.here.session ?? expect.fail();
      // PINGs are acknowledged in order, so this also waits for that of the session.
      const roundTrip = () => new Promise((resolve) => connection.ping(resolve));
      stream.there.respond({ ":status": 200 });
      stream.there.end(Buffer.alloc(300_000));
      await once(stream.here.resume(), "end");
      wire.freeze();
      for (let ms = 0; ms < LIMITS.pingIntervalMs + queuedMs; ms += LIMITS.pingIntervalMs / 2) {
        session.notifyResponseByteRead(stream.here);
        await clock.advance(LIMITS.pingIntervalMs / 2);
      }
      if (outcome !== "is still in flight") {
        wire.resume();
        await roundTrip();
      }
      session.notifyResponseByteRead(stream.here);
      if (outcome === "is followed by a quick one")
        await clock.advance(LIMITS.pingIntervalMs).then(roundTrip);

      wire.freeze();
      await clock.advance(LIMITS.pingIntervalMs + LIMITS.pingTimeoutMs + allowanceMs - 1);
      expect(session.state).toBe("ready");
      await clock.advance(1);
      expect(session.state).toBe("backingOff");
    },
  );

  it("stays open while its peer reads a large write slowly, and fails when that stops", async () => {
    const { clock, session, readMore } = await writing();
    await clock.advance(LIMITS.pingIntervalMs);
    for (const round of [1, 2]) {
      await readMore();
      await clock.advance(LIMITS.pingTimeoutMs);
      expect(session.state, `round ${round}`).toBe("ready");
    }
    await expect.poll(() => clock.advance(LIMITS.pingTimeoutMs).then(() => session.state)).toBe("backingOff");
  });

  it("allows for an upload from its last progress, and no longer", async () => {
    const { clock, session, readMore } = await writing({ carriesUploads: true });
    const allowanceMs = Math.floor(LIMITS.streamWindowBytes / SLOW_LINK_BYTES_PER_MS);
    await clock.advance(LIMITS.pingIntervalMs);
    // A relay on this machine makes the kernel take data in large steps.
    for (const round of [1, 2, 3]) {
      await readMore();
      await clock.advance(LIMITS.pingTimeoutMs + allowanceMs);
      expect(session.state, `round ${round}`).toBe("ready");
    }
    // The kernel may still take some data, which shows one step later.
    await clock.advance(3 * LIMITS.pingTimeoutMs + allowanceMs);
    expect(session.state).toBe("backingOff");
  });

  it("increases its backoff from a freezing peer until a call gets a response", async () => {
    const { wire, clock, session, request, stream } = await open();
    let { here } = stream;
    for (const [hasResponded, waitMs] of [
      [false, 50],
      [false, 100],
      [true, 50],
    ] as const) {
      if (hasResponded) session.notifyResponseByteRead(here);
      wire.loseFarEnds();
      await clock.advance(LIMITS.pingIntervalMs + LIMITS.pingTimeoutMs + waitMs - 1);
      expect(await failureOf(session.maxStreams())).toMatchObject({ failure: "frozen" });
      await clock.advance(1);
      ({ here } = await request());
    }
  });

  it.each(["cut", "close"] as const)("does not report a lost connection as refused: %s", async (event) => {
    const { wire, clock, session } = await open();
    await wire[event]();
    await expectSoon(clock, () => session.state).toBe("backingOff");
    // The kernel decides which of the two it is.
    expect(await failureOf(session.maxStreams())).toMatchObject({
      failure: expect.stringMatching(/^(reset|killed)$/),
    });
  });

  it("backs off after a session error, even if the peer had responded", async () => {
    const { clock, session, stream } = await open();
    const cause = Object.assign(new Error("Protocol error"), { code: "ERR_HTTP2_SESSION_ERROR" });
    session.notifyResponseByteRead(stream.here);
    stream.here.session?.destroy(cause);
    await expectSoon(clock, () => session.state).toBe("backingOff");
    expect(await failureOf(session.maxStreams())).toMatchObject({ failure: "killed", cause: { cause } });
  });

  it.each(["GOAWAY", "reset"])("ignores its previous connection after %s", async (event) => {
    const { server, clock, session, request, stream, losses } = await open();
    expect(session.isCurrent(stream.here)).toBe(true);
    const closed = new Promise((resolve) => stream.here.session?.once("close", resolve));
    if (event === "reset") session.reset(RESTARTED);
    else server.sessions[0]?.goaway();
    await expectSoon(clock, () => session.state).toBe("idle");
    const next = await request();
    const isCurrent = { left: session.isCurrent(stream.here), next: session.isCurrent(next.here) };
    expect(isCurrent).toEqual({ left: false, next: true });
    server.sessions[0]?.destroy();
    await closed;
    expect([session.isCurrent(next.here), losses()]).toEqual([true, event === "reset" ? 0 : 1]);
  });

  it("redials when its connection is closing, before any event reports it", async () => {
    const { server, session, request, stream } = await open();
    stream.here.session?.close();
    expect(session.isCurrent(stream.here)).toBe(false);
    expect((await request()).there.session).toBe(server.sessions[1]);
  });
});

describe("a closing session", () => {
  it.each(["close", "reset"])("closes its socket on %s, although a write is pending", async (event) => {
    const { clock, session, connection } = await writing();
    const closed = closeOf(connection);
    if (event === "reset") session.reset(RESTARTED);
    else await Promise.all([session.close(), clock.advance(LIMITS.closeGraceMs)]);
    await closed;
  });

  it.each(["in use", "drained"])("closes a socket that is %s, although its peer never does", async (use) => {
    const server = await rawServer((socket) => socket.pause().write(EMPTY_SETTINGS));
    const { clock, session } = sessionWithManualClock(server.port);
    const stream = await session.request("POST", "/any", {});
    const closed = closeOf(stream.session);
    await once(stream.destroy(), "close");
    if (use === "drained") void session.drain();
    await Promise.all([session.close(), clock.advance(LIMITS.closeGraceMs), closed]);
  });

  it("delivers a large request that is still being written", async () => {
    const { session, stream } = await open();
    let received = 0;
    stream.there.on("data", (piece: Buffer) => {
      received += piece.length;
    });
    stream.there.on("end", () => stream.there.respond({ ":status": 200 }, { endStream: true }));
    stream.here.resume().end(Buffer.alloc(8 * MIB));
    await session.close();
    expect(received).toBe(8 * MIB);
  });

  it.each(["earlier", "present"])(
    "waits for the last call on its %s connection and cannot be reopened",
    async (which) => {
      const { server, clock, session, request, stream } = await open();
      server.sessions[0]?.goaway();
      await expectSoon(clock, () => session.state).toBe("idle");
      const next = await request();
      const closing = session.close();
      session.reset(RESTARTED);
      session.endBackoff();
      await clock.advance(LIMITS.closeGraceMs - 1);
      const [first, last] = which === "present" ? [stream, next] : [next, stream];
      const closed = once(first.here.session ?? first.here, "close");
      await end(first);
      await closed;
      expect(await stateOf(closing)).toBe("pending");
      await end(last);
      await closing;
      expect([session.state, clock.timerCount]).toEqual(["closed", 0]);
    },
  );
});

it("a shared session resets for all its users and drains on close", async () => {
  const { clock, session, request, stream } = await open();
  const shared = new SharedSession(clock, () => session);
  shared.acquire();
  shared.reset(RESTARTED);
  expect(await once(stream.here, "error")).toEqual([RESTARTED]);
  const next = await request();
  const closing = shared.close();
  expect(await stateOf(closing)).toBe("pending");
  await end(next);
  await closing;
});
