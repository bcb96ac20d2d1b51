// A peer without exchanges gets each call as a separate request, in a protocol that it supports. The protocol is detected once
// per connection.

import { EventEmitter, once } from "node:events";
import {
  type ClientHttp2Stream,
  createServer,
  type IncomingHttpHeaders,
  type ServerHttp2Stream,
} from "node:http2";
import type { AddressInfo } from "node:net";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { StringValueSchema } from "@bufbuild/protobuf/wkt";
import { Code } from "@connectrpc/connect";
import { describe, expect, onTestFinished, test } from "vitest";
import { DEFAULT_TRANSPORT_LIMITS } from "../../../src/raft/transport/limits.js";
import { ExchangeClient } from "../../../src/rpc/exchange/exchange-client.js";
import { EXCHANGE_PATH } from "../../../src/rpc/exchange/exchange-codec.js";
import { UnaryFallback } from "../../../src/rpc/exchange/unary-fallback.js";
import { Http2Session } from "../../../src/rpc/sessions/http2-session.js";
import type { StreamSource } from "../../../src/rpc/sessions/stream-source.js";
import { classifyFailure, TransportError } from "../../../src/rpc/transport-errors.js";
import { framed } from "../../../src/rpc/wire/message-frames.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { systemClock } from "../../raft/transport/support/doubles.js";
import { failureOf } from "../../support/failure.js";
import { HeldPeer } from "../support/held-peer.js";

type Responder = (stream: ServerHttp2Stream, body: Buffer) => void;

const GRPC = "application/grpc+proto";
const CONNECT = "application/proto";

/** Echoes the request. */
const byGrpc: Responder = (stream, body) => {
  stream.respond({ ":status": 200, "content-type": GRPC }, { waitForTrailers: true });
  stream.once("wantTrailers", () => stream.sendTrailers({ "grpc-status": "0" }));
  stream.end(body);
};
const byConnect: Responder = (stream, body) => {
  stream.respond({ ":status": 200, "content-type": CONNECT });
  stream.end(body);
};
const status =
  (code: number, headers = {}): Responder =>
  (stream) => {
    stream.respond({ ":status": code, ...headers });
    stream.end();
  };

interface Peer {
  readonly client: ExchangeClient;
  /** The requests in order, each recorded as `exchange` or its content type. */
  readonly asked: string[];
  /** The timeout header of each call. */
  readonly timeouts: unknown[];
  readonly responders: { exchange: Responder; grpc: Responder; connect: Responder };
  call(text: string, deadlineMs?: number, signal?: AbortSignal): Promise<string>;
  /** Called when a stream has been opened, before any data is sent on it. */
  onOpened: (stream: ClientHttp2Stream) => void;
  /** Advances only the client's clock. */
  wait(ms: number): void;
  disconnect(): Promise<void>;
}

async function peer(responders: Partial<Peer["responders"]>): Promise<Peer> {
  const asked: string[] = [];
  const timeouts: unknown[] = [];
  const served = { exchange: status(404), grpc: status(415), connect: status(415), ...responders };
  const server = createServer();
  const connections = new Set<{ destroy(): void }>();
  server.on("session", (session) => {
    connections.add(session);
    session.once("close", () => connections.delete(session));
  });
  server.on("stream", (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => {
    stream.on("error", () => undefined);
    const type = headers["content-type"] ?? "";
    asked.push(headers[":path"] === EXCHANGE_PATH ? "exchange" : type);
    if (headers[":path"] === EXCHANGE_PATH) {
      served.exchange(stream, Buffer.alloc(0));
      return;
    }
    timeouts.push(headers["grpc-timeout"] ?? headers["connect-timeout-ms"]);
    const pieces: Buffer[] = [];
    stream.on("data", (piece: Buffer) => pieces.push(piece));
    stream.on("end", () => {
      if (!stream.closed) (type === GRPC ? served.grpc : served.connect)(stream, Buffer.concat(pieces));
    });
  });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  let nowMs = systemClock.nowMs();
  const clock = { ...systemClock, nowMs: () => nowMs };
  const session = new Http2Session({
    authority: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    clock: systemClock,
    random: () => 0,
    limits: { ...DEFAULT_TRANSPORT_LIMITS, closeGraceMs: 50, backoffMinMs: 1, backoffMaxMs: 1 },
  });
  const source: StreamSource = {
    request: async (...request) => {
      const stream = await session.request(...request);
      self.onOpened(stream);
      return stream;
    },
    notifyResponseByteRead: (stream) => session.notifyResponseByteRead(stream),
    isCurrent: (stream) => session.isCurrent(stream),
    get connection() {
      return session.connection;
    },
  };
  const client = new ExchangeClient({ source, clock, maxResponseBytes: 1_000 });
  onTestFinished(async () => {
    client.close();
    await session.close();
    for (const connection of connections) connection.destroy();
    server.close();
  });
  const self: Peer = {
    client,
    asked,
    timeouts,
    responders: served,
    onOpened: () => undefined,
    call: async (text, deadlineMs = 20_000, signal) => {
      const body = toBinary(StringValueSchema, create(StringValueSchema, { value: text }));
      const call = { path: "/a.Service/Call", headers: {}, body, deadlineMs, signal };
      return fromBinary(StringValueSchema, await client.call(call)).value;
    },
    wait: (ms) => {
      nowMs += ms;
    },
    disconnect: async () => {
      const before = session.connection;
      for (const connection of connections) connection.destroy();
      while (session.connection === before) await new Promise((resolve) => setImmediate(resolve));
    },
  };
  return self;
}

test.each([
  ["404", status(404)],
  ["405", status(405)],
  ["415", status(415)],
  ["501", status(501)],
  ["an HTML page", status(200, { "content-type": "text/html" })],
  ["200 with grpc-status 12", status(200, { "content-type": "application/grpc", "grpc-status": "12" })],
])("falls back to single calls after one exchange is rejected with %s", async (_, exchange) => {
  for (const responders of [{ grpc: byGrpc }, { connect: byConnect }]) {
    const { call, asked } = await peer({ exchange, ...responders });
    expect(await Promise.all([call("a"), call("b")])).toEqual(["a", "b"]);
    const before = asked.length;
    expect(await call("c")).toBe("c");
    expect(asked.slice(before)).toEqual(["grpc" in responders ? GRPC : CONNECT]);
    expect(asked.filter((kind) => kind === "exchange")).toHaveLength(1);
  }
});

test.each([
  ["502", status(502)],
  ["503", status(503)],
])("%s on an exchange leaves its calls in doubt, and later calls are sent singly", async (_, exchange) => {
  const { call, asked, wait } = await peer({ exchange, grpc: byGrpc });
  expect(classifyFailure(await failureOf(call("a")))).toBe("reset");
  expect(await call("b")).toBe("b");
  wait(6_000);
  await failureOf(call("c"));
  // The retry interval grows.
  wait(6_000);
  expect(await call("d")).toBe("d");
  expect(asked.filter((kind) => kind === "exchange")).toHaveLength(2);
});

test("reports a peer that supports neither protocol", async () => {
  const { call } = await peer({});
  expect(await failureOf(call("a"))).toMatchObject({ message: expect.stringContaining("HTTP 415") });
});

test("errors keep their code and message", async () => {
  const refusal = { "content-type": "application/grpc", "grpc-status": "9", "grpc-message": "not%20me" };
  const { call, responders } = await peer({ grpc: status(200, refusal) });
  expect(await failureOf(call("a"))).toMatchObject({ code: Code.FailedPrecondition, rawMessage: "not me" });
  responders.grpc = status(503);
  expect(await failureOf(call("c"))).toMatchObject({ code: Code.Unavailable });
  const { call: callConnect } = await peer({
    connect: (stream) => {
      stream.respond({ ":status": 412, "content-type": "application/json" });
      stream.end('{"code":"failed_precondition","message":"nor me"}');
    },
  });
  expect(await failureOf(callConnect("a"))).toMatchObject({
    code: Code.FailedPrecondition,
    rawMessage: "nor me",
  });
});

test.each([
  ["gRPC", { grpc: byGrpc }, GRPC],
  ["Connect", { connect: byConnect }, CONNECT],
])("a truncated %s response fails the call", async (_, responders, type) => {
  const whole = framed(Buffer.from("\n\x01x"));
  for (const sent of [whole, whole.subarray(0, -1), whole.subarray(5), whole.subarray(0, 0)]) {
    const { call, responders: served } = await peer(responders);
    await call("a");
    const breakOff: Responder = (stream) => {
      stream.respond({ ":status": 200, "content-type": type });
      stream.write(sent, () => stream.session?.destroy());
    };
    Object.assign(served, { grpc: breakOff, connect: breakOff });
    expect(await failureOf(call("b"))).toBeInstanceOf(TransportError);
  }
});

test("an oversized response is not read to the end", async () => {
  const { call, responders } = await peer({ grpc: byGrpc });
  // This response has exactly the maximum size.
  expect(await call("a".repeat(997))).toHaveLength(997);
  const streams: ServerHttp2Stream[] = [];
  responders.grpc = (stream) => {
    streams.push(stream);
    stream.respond({ ":status": 200, "content-type": GRPC });
    stream.write(Buffer.concat([Buffer.from([0, 0, 0, 8, 0]), Buffer.alloc(2_048)]));
  };
  expect(classifyFailure(await failureOf(call("b")))).toBe("tooLarge");
  await expect.poll(() => streams.map(({ closed }) => closed), { interval: 1 }).toEqual([true]);
});

test.each([
  ["gRPC", "grpc", byGrpc, 404],
  ["Connect", "connect", byConnect, 415],
] as const)(
  "a %s call that is cancelled before it is sent never runs",
  async (_, protocol, respond, refusal) => {
    // The call opens streams for the exchange, the unsupported protocol and the supported one.
    for (const opened of [1, 2, 3]) {
      const done: string[] = [];
      const record: Responder = (stream, body) => {
        done.push(body.toString().slice(-1));
        respond(stream, body);
      };
      const self = await peer({ exchange: status(refusal), [protocol]: record });
      const controller = new AbortController();
      const streams: ClientHttp2Stream[] = [];
      self.onOpened = (stream) => {
        streams.push(stream);
        if (streams.length === opened) controller.abort(new Error("enough"));
      };
      expect(await failureOf(self.call("a", 20_000, controller.signal))).toMatchObject({ message: "enough" });
      expect(await self.call("b")).toBe("b");
      expect(done).toEqual(["b"]);
      // A request that ends without a body could be taken for a complete one.
      if (opened > 1) expect(streams[opened - 1]?.writableFinished).toBe(false);
    }
  },
);

test.each([
  // The gRPC header allows eight digits.
  ["gRPC", { grpc: byGrpc }, "19000m", "99999999m"],
  ["Connect", { connect: byConnect }, "19000", "2000000000"],
])("a %s call sends its timeout to the peer", async (_, responders, timeout, longest) => {
  const { call, timeouts } = await peer(responders);
  await call("a");
  await call("b", 19_000);
  expect(timeouts.at(-1)).toBe(timeout);
  await call("c", 2_000_000_000);
  expect(timeouts.at(-1)).toBe(longest);
});

test.each([
  [15_000, "4000m"],
  // A timeout of 0 would mean no timeout.
  [19_000, "1m"],
  [30_000, "1m"],
])("a call that waited %i ms sends only its remaining time", async (waitedMs, left) => {
  const self = await peer({ grpc: byGrpc });
  self.onOpened = () => {
    self.onOpened = () => undefined;
    self.wait(waitedMs);
  };
  await self.call("a", 19_000);
  expect(self.timeouts.at(-1)).toBe(left);
});

test("a cancelled or timed-out call closes its stream at the peer", async () => {
  const streams: ServerHttp2Stream[] = [];
  const calls = new EventEmitter();
  const { call, responders } = await peer({ grpc: byGrpc });
  await call("a");
  responders.grpc = (stream) => {
    streams.push(stream);
    calls.emit("begun");
  };
  const controller = new AbortController();
  const started = once(calls, "begun");
  const given = failureOf(call("b", 20_000, controller.signal));
  await started;
  controller.abort(new Error("enough"));
  expect(await given).toMatchObject({ message: "enough" });
  expect(classifyFailure(await failureOf(call("c", 20)))).toBe("deadline");
  for (const stream of streams) if (!stream.closed) await once(stream, "close");
});

describe("a rejected exchange", () => {
  function open() {
    const [peer, clock] = [new HeldPeer(), new ManualClock()];
    return { peer, clock, calls: new UnaryFallback({ source: peer, clock, maxResponseBytes: 100 }) };
  }

  /** Returns the number of seconds until an exchange is tried again. */
  function pauseAfter({ peer, clock, calls }: ReturnType<typeof open>, status: number): number {
    calls.streamRefused(peer.connection, status);
    let seconds = 0;
    for (; calls.skipsStream && seconds < 1_000; seconds += 1) clock.jump(1_000);
    return seconds;
  }

  test("leaves its calls in doubt only for transient statuses", () => {
    const { peer, calls } = open();
    const statuses = [200, 400, 404, 408, 415, 429, 499, 500, 501, 502, 503, 504, 505, 506];
    const inDoubt = statuses.filter((status) => !calls.streamRefused(peer.connection, status));
    expect(inDoubt).toEqual([408, 500, 502, 503, 504, 506]);
  });

  test("is retried with exponential backoff, which resets on a new connection", () => {
    const fixture = open();
    const pauses = Array.from({ length: 8 }, () => pauseAfter(fixture, 503));
    expect(pauses).toEqual([5, 10, 20, 40, 80, 160, 300, 300]);
    fixture.peer.connection = {};
    expect([503, 404, 503].map((status) => pauseAfter(fixture, status))).toEqual([5, 300, 300]);
  });

  test("is retried at once if its connection has closed", () => {
    const fixture = open();
    fixture.peer.connection = undefined;
    expect(pauseAfter(fixture, 404)).toBe(0);
  });
});
