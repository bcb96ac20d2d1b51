// Tests the server side of an exchange: the handlers' contexts, and when and how responses are sent.

import { once } from "node:events";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import { endStreamFromJson } from "@connectrpc/connect/protocol-connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { ExchangeResponseSchema } from "../../../src/gen/raftnode/calls_pb.js";
import { GetRequestSchema, KvService } from "../../../src/gen/raftnode/kv_pb.js";
import {
  EXCHANGE_PATH,
  encodeRequest,
  MAX_SHARED_BYTES,
  type OutgoingRequest,
} from "../../../src/rpc/exchange/exchange-codec.js";
import type { RequestHeaders } from "../../../src/rpc/http2/request-headers.js";
import { FrameReader, writeFramePrefix } from "../../../src/rpc/wire/message-frames.js";
import { lazyContextOf } from "../../../src/server/services/leader/lazy-call-context.js";
import { inMemoryNode, settle } from "../calls/in-memory-node.js";

const MAX_BYTES = 100_000;
const TYPE = "application/connect+proto";

beforeEach(() => void vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] }));
afterEach(() => void vi.useRealTimers());

function callOf(id: number, key: string, more: Partial<OutgoingRequest> = {}): OutgoingRequest {
  const body = toBinary(GetRequestSchema, create(GetRequestSchema, { key }));
  return { id, path: "/raftnode.v1.KvService/Get", headers: {}, body, timeoutMs: 0, ...more };
}

/** Opens an exchange to a node whose handler acts on the requested key. `capacity` is the send window for responses. */
function open(headers: RequestHeaders = {}, capacity?: number) {
  const started: HandlerContext[] = [];
  const shutdown = new AbortController();
  const node = inMemoryNode({
    maxBytes: MAX_BYTES,
    shutdownSignal: shutdown.signal,
    routes: (router) =>
      router.rpc(KvService.method.get, async ({ key }, context) => {
        started.push(context);
        if (key === "fails") throw new ConnectError("no", Code.NotFound);
        if (key === "waits") await once(context.signal, "abort");
        return { value: Buffer.alloc(key === "large" ? MAX_SHARED_BYTES / 3 : 0) };
      }),
  });
  const call = node.open({ path: EXCHANGE_PATH, type: TYPE }, headers, capacity);
  const frames = () => [...new FrameReader(MAX_BYTES).push(Buffer.from(call.received.body, "latin1"))];
  return {
    ...call,
    started,
    shutdown,
    held: node.held,
    send: (calls: readonly OutgoingRequest[], cancelled: readonly number[] = []): Promise<void> => {
      call.stream.take(Buffer.concat(encodeRequest(calls, cancelled)));
      return settle();
    },
    /** Returns the response IDs of each message, or the code with which it ends the stream. */
    messages: () =>
      frames().map(({ flags, body }) =>
        flags === 0
          ? fromBinary(ExchangeResponseSchema, body).answers.map(({ id }) => id)
          : { end: endStreamFromJson(body).error?.code },
      ),
  };
}

test("response headers are sent before the first call, also with identity encoding", () => {
  expect(open({ "connect-content-encoding": "identity" }).received.headers).toEqual([
    { ":status": "200", "content-type": TYPE },
  ]);
});

test("a call's deadline and headers override the stream's and are not shared", async () => {
  const { started, send } = open({ "x-a": "shared", "x-b": "shared" });
  await send([callOf(1, "", { headers: { "x-b": "own", "x-c": "own" }, timeoutMs: 500 }), callOf(2, "")]);
  const given = started.map((context) => [
    ...["x-a", "x-b", "x-c"].map((name) => context.requestHeader.get(name)),
    { hasOwn: lazyContextOf(context)?.hasRequestHeader("x-c"), timeoutMs: context.timeoutMs() },
  ]);
  expect(given).toEqual([
    ["shared", "own", "own", { hasOwn: true, timeoutMs: 500 }],
    ["shared", "shared", null, { hasOwn: false, timeoutMs: undefined }],
  ]);
});

test("a call uses its stream's group unless it names another", async () => {
  const { send, received, started } = open({ "raft-group": "7" });
  const own = (headers: Record<string, string>) => ({ headers });
  await send([callOf(1, ""), callOf(2, "", own({ "x-a": "1" })), callOf(3, "", own({ "raft-group": "0" }))]);
  expect(received.body.match(/group 7 is not open/g)).toHaveLength(2);
  expect(started.map(({ protocolName }) => protocolName)).toEqual(["connect"]);
});

test("end listeners fire once, and only for their own call", async () => {
  const { started, stream } = open();
  stream.take(Buffer.concat(encodeRequest([callOf(1, "waits"), callOf(2, "waits")], [])));
  const notifications: string[] = [];
  for (const [nth, context] of started.entries()) {
    const ending = lazyContextOf(context)?.ending;
    ending?.onEnd(() => notifications.push(`call ${nth + 1}`));
    ending?.onEnd(() => notifications.push("unsubscribed"))();
  }
  stream.take(Buffer.concat(encodeRequest([], [2, 2, 7])));
  expect(notifications).toEqual(["call 2"]);
  stream.close();
  expect(notifications).toEqual(["call 2", "call 1"]);
  expect(started.map(({ signal: { aborted } }) => ({ aborted }))).toEqual([
    { aborted: true },
    { aborted: true },
  ]);
});

test("the ID of a finished call can be reused", async () => {
  const { send, messages } = open();
  await send([callOf(1, "waits")], [1]);
  for (const key of ["fails", ""]) await send([callOf(1, key)]);
  expect(messages()).toEqual([[1], [1]]);
});

test("responses of one turn are batched up to the message size limit", async () => {
  const { send, messages } = open();
  await send([1, 2, 3, 4, 5].map((id) => callOf(id, "large")));
  expect(messages()).toEqual([[1, 2], [3, 4], [5]]);
});

test("a response that is ready when the request ends is sent before the stream ends", async () => {
  const { stream, messages } = open();
  stream.take(Buffer.concat(encodeRequest([callOf(1, ""), callOf(2, "")], [])));
  // This resumes after the handler, but within the same turn.
  for (let ticks = 0; ticks < 2; ticks += 1) await new Promise((resolve) => process.nextTick(resolve));
  expect(messages()).toEqual([]);
  stream.requestEnded();
  await settle();
  expect(messages()).toEqual([[1, 2], { end: undefined }]);
});

test("on shutdown, responses queued for a slow client are sent before the stream ends", async () => {
  const { send, shutdown, widen, messages } = open({}, 0);
  for (const id of [1, 2]) await send([callOf(id, "")]);
  shutdown.abort();
  widen(1_000);
  await settle();
  expect(messages()).toEqual([[1], [2], { end: undefined }]);
});

test("a slow client's calls queued behind a malformed message are not started", async () => {
  const { stream, started, send, widen, messages } = open({}, 0);
  await send([callOf(1, "")]);
  const messageOf = (id: number) => encodeRequest([callOf(id, "")], []);
  stream.take(Buffer.concat([...messageOf(2), Buffer.from([0, 0, 0, 0, 2, 0xff, 0xff]), ...messageOf(3)]));
  widen(1_000);
  await settle();
  expect([started.length, messages()]).toEqual([2, [[1], [2], { end: Code.InvalidArgument }]]);
});

test("only one message is buffered from a client that does not read", async () => {
  const { received, started, send, widen, messages } = open({}, 0);
  await send([callOf(1, ""), callOf(2, "waits", { timeoutMs: 100 })]);
  await send([callOf(3, "")]);
  const { releasedBytes } = received;
  await send([callOf(4, "")]);
  // Another response does not reopen the receive window either.
  vi.advanceTimersByTime(100);
  await settle();
  expect([started.length, received.releasedBytes]).toEqual([2, releasedBytes]);
  widen(1_000);
  await settle();
  expect(messages().flat()).toEqual([1, 2, 3, 4]);
});

test.each([
  [0, []],
  [1, [{ end: Code.ResourceExhausted }]],
])("limits a message to the maximum call size plus one batch: %i bytes over", (more, expected) => {
  const fixture = open();
  const beginning = Buffer.alloc(6);
  writeFramePrefix(beginning, MAX_BYTES + MAX_SHARED_BYTES + more);
  for (const piece of [beginning.subarray(0, 2), beginning.subarray(2)]) fixture.stream.take(piece);
  expect(fixture.messages()).toEqual(expected);
});

test("no timer remains when a client disconnects after a malformed message", () => {
  const { stream } = open();
  stream.take(Buffer.concat([...encodeRequest([callOf(1, "waits")], []), Buffer.from([1, 0, 0, 0, 0])]));
  stream.close();
  expect(vi.getTimerCount()).toBe(0);
});
