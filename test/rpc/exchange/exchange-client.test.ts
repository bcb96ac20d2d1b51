// Tests the client side of an exchange step by step: what it sends and when, which stream it uses, and each call's outcome.

import { once } from "node:events";
import { constants } from "node:http2";
import { Code } from "@connectrpc/connect";
import { endStreamFlag } from "@connectrpc/connect/protocol-connect";
import { describe, expect, test, vi } from "vitest";
import { ExchangeBySize } from "../../../src/rpc/dialing/address-connections.js";
import { AwaitedResponse, type ExchangeRequest } from "../../../src/rpc/exchange/awaited-response.js";
import { CallStream } from "../../../src/rpc/exchange/call-stream.js";
import { ExchangeClient } from "../../../src/rpc/exchange/exchange-client.js";
import {
  EXCHANGE_PATH,
  encodeResponse,
  MAX_SHARED_BYTES,
  readRequest,
} from "../../../src/rpc/exchange/exchange-codec.js";
import type { CallStreamOptions } from "../../../src/rpc/exchange/unary-fallback.js";
import { DeadlineBeforeSending } from "../../../src/rpc/transport-errors.js";
import { FrameReader, writeFramePrefix } from "../../../src/rpc/wire/message-frames.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { drainMicrotasks } from "../../../src/testing/time/microtasks.js";
import { HeldPeer, type HeldStream } from "../support/held-peer.js";

const TYPE = "application/connect+proto";
/** A valid message, which consists of one field with the value 8 many times. */
const LARGE = { body: new Uint8Array(MAX_SHARED_BYTES).fill(8) };

function open(options: Partial<CallStreamOptions> = {}) {
  const [peer, clock] = [new HeldPeer(), new ManualClock()];
  const client = new ExchangeClient({ source: peer, clock, maxResponseBytes: 1_000, ...options });
  /** The response text or error of each finished call, by path. */
  const outcomes: Record<string, unknown> = {};
  const call = (path: string, more: Partial<ExchangeRequest> = {}): void => {
    void client
      .call({ path, headers: {}, body: new Uint8Array(), deadlineMs: undefined, ...more })
      .then(
        (response) => Buffer.from(response).toString(),
        (error: unknown) => error,
      )
      .then((outcome) => Object.assign(outcomes, { [path]: outcome }));
  };
  return {
    peer,
    clock,
    client,
    outcomes,
    call,
    /** Makes a call in its own turn of the event loop. */
    send: (path: string, more: Partial<ExchangeRequest> = {}): Promise<void> => {
      call(path, more);
      return clock.settle();
    },
    /** Returns the sent messages, grouped by stream. */
    sent: () => peer.streams.map((stream) => messagesOn(stream).map((parts) => parts.map(nameOf).join(" "))),
  };
}

type Fixture = ReturnType<typeof open>;

function messagesOn({ sent }: HeldStream) {
  return [...new FrameReader(1_000_000).push(sent)].map(({ body }) => [...readRequest(body)]);
}

function nameOf(part: ReturnType<typeof messagesOn>[number][number]): string {
  return part.kind === "call" ? part.path : `cancel ${part.id}`;
}

const responseTo = (...ids: readonly number[]) =>
  encodeResponse(ids.map((id) => ({ id, failed: false, body: Buffer.from(`response ${id}`) })));
const endOf = (json: string) => Buffer.from([endStreamFlag, 0, 0, 0, json.length, ...Buffer.from(json)]);

describe("outgoing messages", () => {
  test("contain every field of a call", async () => {
    const { peer, call, send } = open();
    call("a", { body: Buffer.from("ab"), deadlineMs: 2 ** 31 - 1 });
    await send("b", { headers: { "x-own": "1" } });
    expect(peer.streams.map(({ headers }) => headers)).toEqual([
      {
        ":method": "POST",
        ":path": EXCHANGE_PATH,
        "content-type": TYPE,
        "connect-protocol-version": "1",
      },
    ]);
    expect(messagesOn(peer.stream)).toMatchObject([
      [
        { id: 1, headers: undefined, body: Buffer.from("ab"), timeoutMs: 2 ** 31 - 1 },
        { id: 2, headers: { "x-own": "1" }, timeoutMs: 0 },
      ],
    ]);
  });

  test("batch the calls of one turn", async () => {
    const { call, send, sent } = open();
    await send("a");
    call("b");
    await send("c");
    await send("d");
    expect(sent()).toEqual([["a", "b c", "d"]]);
  });

  test("that follow from responses do not wait for the next turn", async () => {
    const { peer, clock, client, call, send, sent } = open();
    await send("slow");
    const request = { path: "a", headers: {}, body: new Uint8Array(), deadlineMs: undefined };
    void client.call(request).then(async () => {
      call("b");
      await Promise.resolve();
      call("c");
    });
    await clock.settle();
    peer.stream.push(responseTo(2));
    // Unlike `clock.settle`, this does not begin another turn of the client's clock.
    await drainMicrotasks();
    expect(sent()).toEqual([["slow", "a", "b c"]]);
  });

  test("queue in order under backpressure and omit cancelled calls", async () => {
    const { peer, clock, call, send, sent } = open();
    await send("a");
    peer.stream.isRead = false;
    const caller = new AbortController();
    call("b", LARGE);
    call("gone", { signal: caller.signal });
    await send("c", { deadlineMs: 1_000 });
    await send("d");
    caller.abort();
    await clock.advance(300);
    peer.stream.isRead = true;
    await clock.settle();
    expect(sent()).toEqual([["a", "b", "c d"]]);
    expect(messagesOn(peer.stream).at(-1)).toMatchObject([{ timeoutMs: 700 }, { timeoutMs: 0 }]);
  });

  test("round timeouts to whole milliseconds and omit expired calls", async () => {
    const { peer, clock, outcomes, call, sent } = open();
    peer.dial = () => new Promise((resolve) => clock.after(0.4, resolve));
    call("a", { deadlineMs: 100 });
    call("b", { deadlineMs: 0 });
    await clock.advance(1);
    expect([sent(), outcomes]).toEqual([[["a"]], { b: expect.any(DeadlineBeforeSending) }]);
    expect(messagesOn(peer.stream)).toMatchObject([[{ timeoutMs: 100 }]]);
  });

  test("report a cancellation, but not after a timeout or a response", async () => {
    const { peer, clock, call, send, sent } = open();
    const caller = new AbortController();
    call("responded", { signal: caller.signal });
    call("gone", { signal: caller.signal });
    await send("late", { deadlineMs: 100 });
    peer.stream.push(responseTo(1));
    await clock.advance(100);
    caller.abort();
    expect(sent()).toEqual([["responded gone late", "cancel 2"]]);
  });

  test("report a cancellation even under backpressure", async () => {
    const { peer, clock, send, sent } = open();
    const caller = new AbortController();
    await send("gone", { signal: caller.signal });
    peer.stream.isRead = false;
    await send("b", LARGE);
    caller.abort();
    peer.stream.isRead = true;
    await clock.settle();
    expect(sent()).toEqual([["gone", "b", "cancel 1"]]);
  });
});

describe("a stream", () => {
  test("is opened lazily, once for all waiting calls", async () => {
    const { peer, clock, client, send, sent } = open();
    client.close();
    await clock.settle();
    expect(sent()).toEqual([]);
    peer.dial = () => new Promise((resolve) => clock.after(10, resolve));
    for (const path of ["a", "b"]) await send(path);
    await clock.advance(10);
    expect(sent()).toEqual([["a b"]]);
  });

  test("fails only the waiting calls when it cannot be opened", async () => {
    const { peer, outcomes, call, send, sent } = open();
    const error = new Error("the peer is unreachable");
    peer.dial = vi.fn(peer.dial).mockRejectedValueOnce(error);
    call("a");
    await send("b");
    await send("c");
    expect([outcomes, sent()]).toEqual([{ a: error, b: error }, [["c"]]]);
  });

  test.each<[string, (fixture: Fixture) => unknown]>([
    ["its client closes it", ({ client }) => client.close()],
    ["there is a newer connection", ({ peer }) => Object.assign(peer, { connection: {} })],
    ["it was silent until a deadline passed", ({ clock }) => clock.advance(100)],
  ])("takes no new calls but still delivers responses when %s", async (_, happen) => {
    const fixture = open();
    const { peer, clock, outcomes, send, sent } = fixture;
    await send("a");
    await clock.advance(1);
    await send("b", { deadlineMs: 100 });
    const first = peer.stream;
    await happen(fixture);
    await send("c");
    expect([sent(), first.writableEnded]).toEqual([[["a", "b"], ["c"]], true]);
    first.push(responseTo(1));
    await clock.settle();
    expect(outcomes).toMatchObject({ a: "response 1" });
  });

  test("survives a timeout if data arrived at the moment the call was sent", async () => {
    const { clock, send, sent } = open();
    await send("a", { deadlineMs: 100 });
    await clock.advance(100);
    await send("b");
    expect(sent()).toEqual([["a", "b"]]);
  });

  test("is reset when it is silent and its last call has ended", async () => {
    const { peer, clock, send } = open();
    const caller = new AbortController();
    await send("responded");
    peer.stream.push(responseTo(1));
    await send("a", { signal: caller.signal });
    await clock.advance(1);
    await send("b", { deadlineMs: 100 });
    await clock.advance(100);
    expect(peer.stream.destroyed).toBe(false);
    caller.abort();
    await once(peer.stream, "close");
    expect(peer.stream.rstCode).toBe(constants.NGHTTP2_CANCEL);
  });

  test.each([
    [0, {}],
    [1, { a: { failure: "rejected" } }],
  ])(
    "limits a message to the maximum response size plus one batch: %i bytes over",
    async (more, expected) => {
      const { peer, clock, outcomes, send } = open({ maxResponseBytes: 500_000 });
      await send("a");
      peer.stream.emit("response", { ":status": 200, "content-type": `${TYPE}; a=b` });
      const beginning = Buffer.alloc(6);
      writeFramePrefix(beginning, 500_000 + MAX_SHARED_BYTES + more);
      peer.stream.push(beginning);
      await clock.settle();
      expect([outcomes, peer.streams.map(({ destroyed }) => destroyed)]).toMatchObject([
        expected,
        [more > 0],
      ]);
    },
  );

  test("reports all received data to its session as a sign of life", async () => {
    const { peer, clock, outcomes, send } = open();
    await send("a");
    peer.stream.emit("response", { ":status": 200 });
    expect(peer.signsOfLife).toBe(1);
    // The first ID belongs to no call.
    const responses = responseTo(7, 1);
    for (const piece of [responses.subarray(0, 6), responses.subarray(6)]) peer.stream.push(piece);
    await clock.settle();
    expect([peer.signsOfLife, outcomes]).toEqual([3, { a: "response 1" }]);
  });

  test.each<[string, (stream: HeldStream) => void, object]>([
    ["a normal end-of-stream message", (stream) => stream.push(endOf("{}")), { failure: "closing" }],
    [
      "an error from the peer",
      (stream) => stream.push(endOf('{"error":{"code":"invalid_argument","message":"no"}}')),
      { code: Code.InvalidArgument, rawMessage: "no" },
    ],
    ["a malformed end-of-stream message", (stream) => stream.push(endOf("{")), { failure: "rejected" }],
    ["EOF", (stream) => stream.push(null), { failure: "killed" }],
    ["REFUSED_STREAM", (stream) => stream.close(7), { failure: "closing" }],
    ["a session error", (stream) => stream.destroy(new Error("cut")), { message: "cut" }],
    [
      "a proxy's 503",
      (stream) => stream.emit("response", { ":status": 503, "content-type": TYPE }),
      { failure: "reset" },
    ],
  ])("fails all its calls and is destroyed after %s", async (_, end, error) => {
    const { peer, clock, outcomes, call, send } = open();
    call("a", { deadlineMs: 1_000 });
    await send("b");
    const closed = new Promise((resolve) => peer.stream.once("close", resolve));
    end(peer.stream);
    await closed;
    await clock.settle();
    expect(outcomes).toMatchObject({ a: error, b: error });
    expect([peer.streams.map(({ destroyed }) => destroyed), clock.timerCount]).toEqual([[true], 0]);
  });

  test("attributes a message-too-large error to the first call of the oversized message", async () => {
    const { peer, clock, outcomes, call, send } = open();
    await send("before");
    call("first");
    await send("concurrent");
    await send("behind");
    peer.stream.push(endOf('{"error":{"code":"resource_exhausted"}}'));
    await clock.settle();
    expect(outcomes).toMatchObject({
      before: { failure: "killed" },
      first: { code: Code.ResourceExhausted },
      concurrent: { failure: "closing" },
      behind: { failure: "closing" },
    });
  });
});

describe("a peer that rejects the exchange", () => {
  const pathsOf = ({ streams }: HeldPeer) => streams.map(({ headers }) => headers[":path"]);

  async function refuse({ peer, clock }: Fixture): Promise<void> {
    peer.stream.emit("response", { ":status": 404 });
    await clock.settle();
  }

  test("gets the sent and queued calls as separate requests, concurrently and in order", async () => {
    const fixture = open();
    await fixture.send("a");
    fixture.peer.stream.isRead = false;
    await fixture.send("b", LARGE);
    await fixture.send("c");
    await refuse(fixture);
    expect(pathsOf(fixture.peer)).toEqual([EXCHANGE_PATH, "a", "b", "c"]);
  });

  test("gets a reset, not an end of stream, for a cancelled call", async () => {
    const fixture = open();
    const caller = new AbortController();
    await fixture.send("a", { signal: caller.signal });
    await refuse(fixture);
    caller.abort();
    await once(fixture.peer.stream, "close");
    expect(fixture.peer.stream).toMatchObject({
      headers: { ":path": "a" },
      rstCode: constants.NGHTTP2_CANCEL,
    });
  });

  test("gets calls in order however many were cancelled before", async () => {
    const fixture = open();
    const [gone, paths] = [new AbortController(), [..."abcdefgh"]];
    for (let nth = 0; nth < 12; nth += 1) fixture.call("gone", { signal: gone.signal });
    gone.abort();
    for (const path of paths) fixture.call(path);
    await fixture.clock.settle();
    await refuse(fixture);
    expect(pathsOf(fixture.peer)).toEqual([EXCHANGE_PATH, ...paths]);
  });

  test("is tried again on a new connection", async () => {
    const fixture = open();
    await fixture.send("a");
    fixture.peer.connection = {};
    await refuse(fixture);
    await fixture.send("b");
    expect(pathsOf(fixture.peer)).toEqual([EXCHANGE_PATH, "a", EXCHANGE_PATH]);
  });

  test("does not affect a newer stream", async () => {
    const { peer, clock, client, send } = open();
    await send("a");
    const refused = peer.stream;
    client.close();
    await send("b");
    refused.emit("response", { ":status": 503 });
    await clock.settle();
    await send("c");
    expect(pathsOf(peer)).toEqual([EXCHANGE_PATH, EXCHANGE_PATH]);
  });
});

test("the streams for small and for large requests are closed together", async () => {
  const [small, large] = [open(), open()];
  for (const { send } of [small, large]) await send("a");
  new ExchangeBySize(small.client, large.client).close();
  expect({ small: small.peer.stream.writableEnded, large: large.peer.stream.writableEnded }).toEqual({
    small: true,
    large: true,
  });
});

test("calls before and after an oversized message are distinguished when IDs wrap", async () => {
  const [source, clock] = [new HeldPeer(), new ManualClock()];
  const stream = await source.request("POST", EXCHANGE_PATH, {});
  const events = { onCapacity: () => undefined, onRefused: () => undefined };
  const callStream = new CallStream(stream, { source, clock, maxResponseBytes: 1_000 }, events);
  const send = (id: number, bytes: number) =>
    new Promise((resolve) => {
      const call = { path: "a", headers: {}, body: new Uint8Array(bytes), deadlineMs: undefined };
      callStream.send([new AwaitedResponse(id, call, clock, resolve, resolve)]);
    });
  const outcomes = Promise.all([send(2 ** 31 - 1, 1), send(0, 100), send(1, 1)]);
  source.stream.push(endOf('{"error":{"code":"resource_exhausted"}}'));
  expect(await outcomes).toMatchObject([
    { failure: "killed" },
    { code: Code.ResourceExhausted },
    { failure: "closing" },
  ]);
});
