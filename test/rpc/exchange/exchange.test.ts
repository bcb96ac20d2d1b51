// Calls that share a stream over real HTTP/2 each have their own result, authorization and deadline. No client affects another.

import { getEventListeners, once } from "node:events";
import { type ClientHttp2Stream, connect } from "node:http2";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import { endStreamFromJson } from "@connectrpc/connect/protocol-connect";
import fc from "fast-check";
import { afterEach, describe, expect, it, test, vi } from "vitest";
import {
  ErrorDetailSchema,
  GetRequestSchema,
  GetResponseSchema,
  KvService,
} from "../../../src/gen/service_pb.js";
import type { Clock } from "../../../src/node/ports.js";
import type { CallGuard } from "../../../src/rpc/calls/call-guard.js";
import { connectionOf } from "../../../src/rpc/calls/connection.js";
import { buildRouting } from "../../../src/rpc/calls/routing.js";
import { Exchange } from "../../../src/rpc/exchange/exchange.js";
import { ExchangeBySize } from "../../../src/rpc/exchange/exchange-by-size.js";
import { ExchangeClient } from "../../../src/rpc/exchange/exchange-client.js";
import {
  EXCHANGE_PATH,
  encodeRequest,
  MAX_SHARED_BYTES,
  type OutgoingCall,
  readResponse,
} from "../../../src/rpc/exchange/exchange-codec.js";
import type { UnaryCall } from "../../../src/rpc/exchange/pending-call.js";
import { Http2Session } from "../../../src/rpc/sessions/http2-session.js";
import type { StreamSource } from "../../../src/rpc/sessions/stream-source.js";
import { classifyFailure } from "../../../src/rpc/transport-errors.js";
import { FRAME_PREFIX_BYTES, type Frame, FrameReader } from "../../../src/rpc/wire/message-frames.js";
import { DEFAULT_TRANSPORT_LIMITS } from "../../../src/transport/limits.js";
import { listenHttp2 } from "../../../src/transport/listeners.js";
import { propertyRuns } from "../../support/property.js";
import { RecordingLogger, systemClock } from "../../transport/support/doubles.js";
import { connectionMemory } from "../support/memory.js";

const GET = "/raftnode.v1.KvService/Get";
const cleanups: (() => Promise<void>)[] = [];

afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
});

interface Pair {
  readonly exchange: ExchangeClient;
  readonly session: Http2Session;
  readonly listener: Awaited<ReturnType<typeof listenHttp2>>;
}

type Get = (key: string, context: HandlerContext) => Promise<string> | string;

/** Starts a client and a server whose Get responds with `get(key)`. */
async function pair(get: Get, guard?: CallGuard, maxMessageBytes = 100_000): Promise<Pair> {
  const limits = { ...DEFAULT_TRANSPORT_LIMITS, maxMessageBytes, maxEnvelopeBytes: 10_000, closeGraceMs: 50 };
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port: 0,
    routes: (router) =>
      router.service(KvService, {
        get: async ({ key }, context) => ({ value: Buffer.from(await get(key, context)) }),
      }),
    guard,
    logger: new RecordingLogger(),
    limits,
    shutdownGraceMs: 2_000,
  });
  const session = new Http2Session({
    authority: `http://127.0.0.1:${listener.address.port}`,
    clock: systemClock,
    random: () => 0,
    limits,
  });
  const exchange = new ExchangeClient({ source: session, clock: systemClock, maxResponseBytes: 1_000_000 });
  cleanups.push(async () => {
    exchange.close();
    await session.close();
    await listener.close();
  });
  return { exchange, session, listener };
}

function body(key: string): Uint8Array {
  return toBinary(GetRequestSchema, create(GetRequestSchema, { key }));
}

async function get(exchange: ExchangeClient, key: string, call: Partial<UnaryCall> = {}): Promise<string> {
  const answer = await exchange.call({
    path: GET,
    headers: {},
    body: body(key),
    deadlineMs: 20_000,
    ...call,
  });
  return Buffer.from(fromBinary(GetResponseSchema, answer).value).toString();
}

/** Returns the error of a call that must fail. */
async function failureOf(call: Promise<unknown>): Promise<unknown> {
  try {
    await call;
  } catch (error) {
    return error;
  }
  throw new Error("the call succeeded");
}

/** A gate that stays open once it is opened. */
function gate(): { readonly open: () => void; readonly opened: Promise<void> } {
  let open = (): void => {};
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  return { open, opened };
}

describe("a shared stream", () => {
  it("a slow call does not delay other responses", async () => {
    const slow = gate();
    const { exchange } = await pair(async (key) => {
      if (key === "slow") await slow.opened;
      return `${key}!`;
    });
    const waiting = get(exchange, "slow");
    expect(await Promise.all(["a", "b", "c"].map((key) => get(exchange, key)))).toEqual(["a!", "b!", "c!"]);
    expect(await get(exchange, "d")).toBe("d!");
    slow.open();
    expect(await waiting).toBe("slow!");
  });

  it("calls start in the order in which they were made", async () => {
    const seen: string[] = [];
    const { exchange } = await pair((key) => {
      seen.push(key);
      return key;
    });
    const keys = Array.from({ length: 500 }, (_, nth) => String(nth));
    await Promise.all(keys.map((key) => get(exchange, key)));
    expect(seen).toEqual(keys);
  });

  it("each call fails with its own error and details", async () => {
    const { exchange } = await pair((key) => {
      if (key === "fine") return "yes";
      throw new ConnectError("grüße: no", Code.FailedPrecondition, undefined, [
        { desc: ErrorDetailSchema, value: { reason: "notLeader", leaderId: 3n } },
      ]);
    });
    const [fine, refused, unknown, malformed] = await Promise.all([
      get(exchange, "fine"),
      failureOf(get(exchange, "refused")),
      failureOf(get(exchange, "any", { path: "/raftnode.v1.KvService/Nothing" })),
      failureOf(get(exchange, "any", { body: Uint8Array.of(0xff) })),
    ]);
    expect(fine).toBe("yes");
    expect(refused).toMatchObject({ code: Code.FailedPrecondition, rawMessage: "grüße: no" });
    expect(refused instanceof ConnectError && refused.findDetails(ErrorDetailSchema)).toMatchObject([
      { reason: "notLeader", leaderId: 3n },
    ]);
    expect(unknown).toMatchObject({ code: Code.Unimplemented });
    expect(malformed).toMatchObject({ code: Code.InvalidArgument });
  });

  it("each call is authorized by its own headers", async () => {
    const guard: CallGuard = ({ authorization, connection }) => {
      if (authorization === "Bearer good" && connection.remoteAddress === "127.0.0.1") return undefined;
      throw new ConnectError("who are you?", Code.Unauthenticated);
    };
    const { exchange } = await pair((_, context) => context.requestHeader.get("x-more") ?? "none", guard);
    const headers = { authorization: "Bearer good" };
    const answers = await Promise.all([
      get(exchange, "a", { headers }),
      failureOf(get(exchange, "b")),
      get(exchange, "c", { headers: { ...headers, "X-More": "ü" } }),
      failureOf(get(exchange, "d", { headers: { authorization: "Bearer bad" } })),
    ]);
    expect(answers).toMatchObject([
      "none",
      { code: Code.Unauthenticated },
      "ü",
      { code: Code.Unauthenticated },
    ]);
  });

  it("cancelling a call aborts its handler's signal", async () => {
    const [began, ended] = [gate(), gate()];
    const { exchange } = await pair(async (_, context) => {
      context.signal.addEventListener("abort", ended.open, { once: true });
      began.open();
      await ended.opened;
      return "late";
    });
    const controller = new AbortController();
    const { signal } = controller;
    const calls = Array.from({ length: 20 }, () => failureOf(get(exchange, "a", { signal })));
    await began.opened;
    // Node.js warns of a leak when a signal has more than ten listeners.
    expect(getEventListeners(signal, "abort")).toHaveLength(1);
    controller.abort(new Error("enough"));
    for (const call of calls) expect(await call).toMatchObject({ message: "enough" });
    await ended.opened;
  });

  it("deadlines apply on both the client and the server", async () => {
    const [ended, givenUp] = [gate(), gate()];
    let begun = 0;
    const { exchange } = await pair(async (_, context) => {
      begun += 1;
      await once(context.signal, "abort");
      ended.open();
      // The server's timer may fire first, and its response must not overtake the client's timeout.
      await givenUp.opened;
      return "late";
    });
    // On a busy machine, the first calls may time out before they are sent.
    while (begun === 0) {
      const error = await failureOf(get(exchange, "a", { deadlineMs: 20 }));
      expect(classifyFailure(error)).toBe("deadline");
    }
    await ended.opened;
    givenUp.open();
  });

  it("a deadline that is too large to encode is omitted", async () => {
    const { session } = await pair((_, { timeoutMs }) => String(timeoutMs()));
    const clock: Clock = { ...systemClock, after: () => () => undefined };
    const exchange = new ExchangeClient({ source: session, clock, maxResponseBytes: 1_000 });
    for (const deadlineMs of [2 ** 31, 2 ** 32 + 5_000, Number.POSITIVE_INFINITY])
      expect(await get(exchange, "a", { deadlineMs })).toBe("undefined");
  });

  it("calls beyond the concurrency limit are queued", async () => {
    const all = gate();
    let underWay = 0;
    let most = 0;
    const { exchange } = await pair(async (key) => {
      underWay += 1;
      most = Math.max(most, underWay);
      if (underWay === 1_024) all.open();
      await all.opened;
      underWay -= 1;
      return key;
    });
    const keys = Array.from({ length: 3_000 }, (_, nth) => String(nth));
    expect(await Promise.all(keys.map((key) => get(exchange, key)))).toEqual(keys);
    expect(most).toBe(1_024);
  });

  it("on shutdown, calls in flight get responses and new calls are rejected", async () => {
    const began = gate();
    const { exchange, listener } = await pair(async (_, context) => {
      began.open();
      await once(context.signal, "abort");
      return "in time";
    });
    const call = get(exchange, "a");
    await began.opened;
    const closed = listener.close();
    expect(await call).toBe("in time");
    await closed;
    expect(["refused", "closing"]).toContain(classifyFailure(await failureOf(get(exchange, "b"))));
  });
});

/** Opens a raw exchange stream. */
function openStream(session: Http2Session): Promise<ClientHttp2Stream> {
  return session.request("POST", EXCHANGE_PATH, { "content-type": "application/connect+proto" });
}

function callOf(id: number, key: string): OutgoingCall {
  return { id, path: GET, headers: {}, body: body(key), timeoutMs: 0 };
}

test("a cancelled call gets no response", async () => {
  const { session } = await pair(async (key, { signal }) => {
    if (key === "given up") await once(signal, "abort");
    return key;
  });
  const stream = await openStream(session);
  const answered: number[] = [];
  const reader = new FrameReader(1_000_000);
  stream.on("data", (piece: Buffer) => {
    for (const { flags, body: message } of reader.push(piece)) {
      if (flags === 0) answered.push(...[...readResponse(message)].map(({ id }) => id));
    }
  });
  stream.write(Buffer.concat(encodeRequest([callOf(1, "given up"), callOf(2, "a")], [])));
  stream.end(Buffer.concat(encodeRequest([callOf(3, "b")], [1])));
  await once(stream, "close");
  expect(answered.sort()).toEqual([2, 3]);
});

describe("a client that does not read its responses", () => {
  it("has no more calls started until it reads", async () => {
    let begun = 0;
    const { exchange, session } = await pair((key) => {
      begun += 1;
      return key === "large" ? "x".repeat(50_000) : key;
    });
    const stream = await openStream(session);
    stream.pause();
    stream.write(
      Buffer.concat(
        encodeRequest(
          Array.from({ length: 2_000 }, (_, id) => callOf(id, "large")),
          [],
        ),
      ),
    );
    while (begun < 1_024) await get(exchange, "small");
    // Without backpressure, the remaining calls would start within a turn or two.
    for (let turns = 0; turns < 20; turns += 1) await get(exchange, "small");
    expect(begun).toBeLessThan(1_500);
    const reader = new FrameReader(1_000_000);
    let answers = 0;
    stream.on("data", (piece: Buffer) => {
      for (const { flags, body: message } of reader.push(piece)) {
        if (flags === 0) answers += [...readResponse(message)].length;
      }
      if (answers === 2_000) stream.end();
    });
    stream.resume();
    await once(stream, "close");
    expect(answers).toBe(2_000);
  });

  it("is flow-controlled when it keeps sending", async () => {
    const { exchange, listener } = await pair((key) => (key === "large" ? "x".repeat(50_000) : ""));
    // This needs its own connection, because PINGs do not get through when neither side reads.
    const reader = connect(`http://127.0.0.1:${listener.address.port}`, { maxSessionMemory: 100 });
    cleanups.push(async () => reader.destroy());
    const stream = reader.request({
      ":method": "POST",
      ":path": EXCHANGE_PATH,
      "content-type": "application/connect+proto",
    });
    stream.on("error", () => undefined).pause();
    const calls = Array.from({ length: 2_000 }, (_, id) => callOf(id, "large"));
    stream.write(Buffer.concat(encodeRequest(calls, [])));
    let isTaken = false;
    // One and a half times the stream's window.
    const pieces = Math.ceil((1.5 * DEFAULT_TRANSPORT_LIMITS.streamWindowBytes) / 60_000);
    for (let piece = 1; piece <= pieces; piece += 1) {
      const call = callOf(2_000 + piece, "k".repeat(60_000));
      stream.write(Buffer.concat(encodeRequest([call], [])), () => {
        if (piece === pieces) isTaken = true;
      });
    }
    for (let turns = 0; turns < 500 && !isTaken; turns += 1) await get(exchange, "small");
    expect(isTaken, "the node accepted all the data").toBe(false);
  });
});

describe("a message with very many parts", () => {
  it.each([
    // Each part is a call without ID and path, or the cancellation of an unknown call.
    ["calls", [0x0a, 0x00]],
    ["cancellations", [0x10, 0x01]],
  ])("is processed over several turns of the event loop: %s", async (_, one) => {
    const shutdown = new AbortController();
    await new Promise<void>((resolve) => {
      const exchange = new Exchange({
        memory: connectionMemory().own,
        routing: buildRouting({
          ...{ routes: () => undefined, maxBytes: 1_000_000, shutdownSignal: shutdown.signal },
          logger: new RecordingLogger(),
        }),
        headers: {},
        connection: connectionOf(shutdown, () => undefined),
        ...{ send: () => true, onCapacity: () => undefined, onIdle: resolve, onMalformed: () => undefined },
      });
      exchange.take(Buffer.alloc(20_000, Buffer.from(one)));
      expect(exchange.hasCapacity).toBe(false);
    });
  });
});

describe("deferrable responses", () => {
  const turn = () => new Promise<void>((resolve) => setImmediate(resolve));
  /** Each list in `sent` holds the response IDs of one message. */
  function served(): { readonly exchange: Exchange; readonly sent: number[][] } {
    const sent: number[][] = [];
    const exchange = new Exchange({
      memory: connectionMemory().own,
      routing: buildRouting({
        routes: (router) => router.service(KvService, { get: ({ key }) => ({ value: Buffer.from(key) }) }),
        maxBytes: 1_000_000,
        shutdownSignal: new AbortController().signal,
        logger: new RecordingLogger(),
      }),
      headers: {},
      connection: connectionOf({}, () => undefined),
      send: (response) => {
        const [frame] = new FrameReader(1_000_000).push(Buffer.from(response));
        sent.push([...readResponse(frame?.body ?? new Uint8Array())].map(({ id }) => id));
        return true;
      },
      onCapacity: () => undefined,
      onIdle: () => undefined,
      onMalformed: (error) => expect(error).toBeUndefined(),
    });
    return { exchange, sent };
  }

  function request(call: OutgoingCall): Uint8Array {
    return Buffer.concat(encodeRequest([call], [])).subarray(FRAME_PREFIX_BYTES);
  }

  it("wait for another response, but no longer than 25 ms", async () => {
    vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
    try {
      const { exchange, sent } = served();
      exchange.take(request({ ...callOf(1, "a"), deferrable: true }));
      for (let turns = 0; turns < 5; turns += 1) await turn();
      expect([sent, exchange.isIdle]).toEqual([[], false]);
      exchange.take(request(callOf(2, "b")));
      while (sent.length === 0) await turn();
      expect([sent, exchange.isIdle]).toEqual([[[1, 2]], true]);
      exchange.take(request({ ...callOf(3, "c"), deferrable: true }));
      for (let turns = 0; turns < 5; turns += 1) await turn();
      vi.advanceTimersByTime(25);
      expect(sent).toEqual([[1, 2], [3]]);
      // Errors are sent at once.
      exchange.take(request({ ...callOf(4, "d"), path: "/nobody/Knows", deferrable: true }));
      while (sent.length === 2) await turn();
    } finally {
      vi.useRealTimers();
    }
  });
});

describe("stream headers", () => {
  it("apply to all calls on the stream, and changing them opens a new stream", async () => {
    const seen = new Set<Headers>();
    const { session } = await pair((key, { requestHeader }) => {
      seen.add(requestHeader);
      return `${key}${requestHeader.get("x-own")}${requestHeader.get("x-same")}`;
    });
    let streamHeaders = { "x-own": "1", "x-same": "s" };
    const exchange = new ExchangeClient({
      source: session,
      clock: systemClock,
      maxResponseBytes: 1_000,
      streamHeaders: () => streamHeaders,
      atOnce: true,
    });
    expect(await get(exchange, "a", { headers: streamHeaders })).toBe("a1s");
    expect(await get(exchange, "b", { headers: streamHeaders })).toBe("b1s");
    streamHeaders = { ...streamHeaders, "x-own": "2" };
    expect(await get(exchange, "c", { headers: streamHeaders })).toBe("c2s");
    expect(await get(exchange, "d", { headers: streamHeaders })).toBe("d2s");
    // One `Headers` object is shared by all calls on a stream.
    expect(seen.size).toBe(2);
    exchange.close();
  });

  it("match each call even if they change while a stream is opening", async () => {
    const { session } = await pair((_, { requestHeader }) => `${requestHeader.get("x-own")}`);
    const turn = () => new Promise<void>((resolve) => setImmediate(resolve));
    const step = fc.constantFrom("call", "call", "renew", "wait", "end");
    const property = fc.asyncProperty(fc.array(step, { maxLength: 30, size: "max" }), async (steps) => {
      let streamHeaders = { "x-own": "0" };
      const source: StreamSource = {
        // This simulates the delay of dialling.
        request: async (...request) => {
          for (let turns = 0; turns < 3; turns += 1) await turn();
          return session.request(...request);
        },
        notifyResponseByteRead: (stream) => session.notifyResponseByteRead(stream),
        isCurrent: (stream) => session.isCurrent(stream),
        get connection() {
          return session.connection;
        },
      };
      const exchange = new ExchangeClient({
        ...{ source, clock: systemClock, maxResponseBytes: 1_000 },
        ...{ streamHeaders: () => streamHeaders, atOnce: true },
      });
      const seen: Promise<string>[] = [];
      const expected: string[] = [];
      for (const does of steps) {
        if (does === "renew") streamHeaders = { "x-own": `${Number(streamHeaders["x-own"]) + 1}` };
        else if (does === "wait") await turn();
        else if (does === "end") exchange.close();
        else {
          seen.push(get(exchange, "a", { headers: streamHeaders }));
          expected.push(streamHeaders["x-own"]);
        }
      }
      expect(await Promise.all(seen)).toEqual(expected);
      exchange.close();
    });
    await fc.assert(property, { ...propertyRuns(15), endOnFailure: true });
  });
});

test("a call leaves no listener and no timer behind, however it ends", async () => {
  const { session } = await pair(async (key, { signal }) => {
    if (key === "fails") throw new ConnectError("no", Code.FailedPrecondition);
    if (key === "slow") await once(signal, "abort");
    return key;
  });
  let timers = 0;
  const clock: Clock = {
    ...systemClock,
    after: (delayMs, run) => {
      timers += 1;
      let isOver = false;
      const end = (): void => {
        timers -= isOver ? 0 : 1;
        isOver = true;
      };
      const cancel = systemClock.after(delayMs, () => {
        end();
        run();
      });
      return () => {
        end();
        cancel();
      };
    },
  };
  const exchange = new ExchangeClient({ source: session, clock, maxResponseBytes: 1_000 });
  // A signal that outlives the calls.
  const caller = new AbortController();
  const { signal } = caller;
  const ways: Readonly<Record<string, Partial<UnaryCall>>> = {
    fine: {},
    fails: {},
    slow: { deadlineMs: 20 },
  };
  for (const [key, call] of Object.entries(ways)) {
    await get(exchange, key, { signal, ...call }).catch(() => undefined);
    expect([key, timers, getEventListeners(signal, "abort").length]).toEqual([key, 0, 0]);
  }
  const last = failureOf(get(exchange, "slow", { signal }));
  caller.abort(new Error("enough"));
  expect(await last).toMatchObject({ message: "enough" });
  expect([timers, getEventListeners(signal, "abort").length]).toEqual([0, 0]);
  exchange.close();
});

test("small and large requests use separate sessions", async () => {
  const taken: string[] = [];
  const clientOf = (name: string) =>
    new ExchangeClient({
      source: {
        request: () => Promise.reject(new Error(`asked for ${name}`)),
        ...{ notifyResponseByteRead: () => undefined, isCurrent: () => true, connection: undefined },
      },
      ...{ clock: systemClock, maxResponseBytes: 1_000 },
    });
  const exchange = new ExchangeBySize(clientOf("small"), clientOf("large"));
  for (const length of [0, MAX_SHARED_BYTES, MAX_SHARED_BYTES + 1]) {
    const call = { path: GET, headers: {}, body: new Uint8Array(length), deadlineMs: undefined };
    await exchange.call(call).catch(({ message }: Error) => taken.push(message));
  }
  expect(taken).toEqual(["asked for small", "asked for small", "asked for large"]);
});

describe("a client that sends malformed data", () => {
  /** Sends `bytes` on a new stream. Resolves with the response IDs and the error that ends the stream. */
  async function answersTo(session: Http2Session, bytes: Uint8Array) {
    const stream = await openStream(session);
    const reader = new FrameReader(1_000_000);
    const frames: Frame[] = [];
    stream.on("data", (piece: Buffer) => frames.push(...reader.push(piece)));
    stream.write(bytes);
    await once(stream, "end");
    stream.end();
    const { error } = endStreamFromJson(frames.at(-1)?.body ?? new Uint8Array());
    const answers = frames.slice(0, -1).flatMap(({ body: message }) => [...readResponse(message)]);
    return { answered: answers.map(({ id }) => id), error };
  }

  it.each([
    ["an undecodable message", Buffer.from([0, 0, 0, 0, 2, 0xff, 0xff]), Code.InvalidArgument],
    ["a message with flags", Buffer.from([1, 0, 0, 0, 0]), Code.InvalidArgument],
    [
      "a duplicate ID",
      Buffer.concat(encodeRequest([callOf(1, "a"), callOf(1, "a")], [])),
      Code.InvalidArgument,
    ],
    ["an oversized message", Buffer.from([0, 0xff, 0, 0, 0]), Code.ResourceExhausted],
  ])("gets earlier responses, then an error, without affecting others: %s", async (_, bytes, code) => {
    const { exchange, session } = await pair((key) => key);
    const before = encodeRequest([callOf(7, "before")], []);
    const { answered, error } = await answersTo(session, Buffer.concat([...before, bytes]));
    expect(answered).toContain(7);
    expect(error).toMatchObject({ code });
    expect(await get(exchange, "a")).toBe("a");
  });

  it("gets the error even if an earlier call never finishes", async () => {
    const { session } = await pair((key) => (key === "long" ? new Promise<string>(() => {}) : key));
    const before = encodeRequest([callOf(7, "long")], []);
    const bytes = Buffer.concat([...before, Buffer.from([0, 0xff, 0, 0, 0])]);
    const { answered, error } = await answersTo(session, bytes);
    expect([answered, error?.code]).toEqual([[], Code.ResourceExhausted]);
  });
});
