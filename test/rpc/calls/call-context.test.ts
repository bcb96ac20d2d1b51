// Tests the context of a unary call, whose parts are created lazily.

import { getEventListeners } from "node:events";
import { Code, ConnectError, createContextKey } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { CallContext, type CallContextInit } from "../../../src/rpc/calls/call-context.js";
import { connectionOf } from "../../../src/rpc/connection.js";
import { MAX_31_BITS } from "../../../src/rpc/limits.js";
import { inMemoryStream } from "../support/streams.js";

beforeEach(() => void vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] }));
afterEach(() => void vi.useRealTimers());

const CLOSING = new ConnectError("this node is shutting down", Code.Unavailable);

function open(init: Partial<CallContextInit> = {}) {
  const { stream } = inMemoryStream();
  const shutdown = new AbortController();
  const context = new CallContext({
    method: KvService.method.get,
    protocolName: "grpc",
    headers: {},
    deadlineMs: undefined,
    caller: stream,
    connection: connectionOf({}, () => undefined),
    shutdownSignal: shutdown.signal,
    ...init,
  });
  return { context, stream, shutdown };
}

type Fixture = ReturnType<typeof open>;

const ENDINGS: readonly (readonly [string, (fixture: Fixture) => void, Code])[] = [
  ["its client disconnects", ({ stream }) => stream.close(), Code.Canceled],
  ["the node closes", ({ shutdown }) => shutdown.abort(CLOSING), Code.Unavailable],
];

test("a context exposes the URL, protocol, service and request headers", () => {
  const headers = {
    ":scheme": "https",
    ":authority": "node:7001",
    ":path": "/a/B",
    "x-a": "1",
    "x-empty": "",
  };
  const { context } = open({ headers });
  const { url, protocolName, service } = context;
  expect([url, protocolName, service.typeName]).toEqual([
    "https://node:7001/a/B",
    "grpc",
    KvService.typeName,
  ]);
  expect(Object.fromEntries(context.requestHeader)).toEqual({ "x-a": "1", "x-empty": "" });
  expect(["x-a", "x-b", "x-empty"].filter((name) => context.hasRequestHeader(name))).toEqual([
    "x-a",
    "x-empty",
  ]);
});

test("values and headers set on a context persist and are not shared", () => {
  const key = createContextKey("none");
  const { context } = open();
  const other = open().context;
  context.values.set(key, "value");
  for (const name of ["requestHeader", "responseHeader", "responseTrailer"] as const)
    context[name].set("x-a", name);
  const found = ({ values, requestHeader, responseHeader, responseTrailer }: CallContext) => [
    values.get(key),
    ...[requestHeader, responseHeader, responseTrailer].map((headers) => headers.get("x-a")),
  ];
  expect(found(context)).toEqual(["value", "requestHeader", "responseHeader", "responseTrailer"]);
  expect(found(other)).toEqual(["none", null, null, null]);
  expect(context.signal).toBe(context.signal);
});

test.each(ENDINGS)("the signal and the remaining listeners of a call fire when %s", (_, end, code) => {
  const fixture = open();
  const { ending, signal } = fixture.context;
  const notifications: string[] = [];
  ending.onEnd(() => notifications.push("subscribed"));
  ending.onEnd(() => notifications.push("unsubscribed"))();
  expect(ending.hasEnded).toBe(false);
  end(fixture);
  expect({ notifications, hasEnded: ending.hasEnded }).toEqual({
    notifications: ["subscribed"],
    hasEnded: true,
  });
  expect(signal.reason).toMatchObject({ code });
});

test.each(ENDINGS)("a signal that is first read after %s is already aborted", (_, end, code) => {
  const fixture = open();
  end(fixture);
  expect(fixture.context.hasEnded).toBe(true);
  expect(fixture.context.signal.reason).toMatchObject({ code });
});

test("shutdown takes precedence over cancellation as the abort reason", () => {
  const fixture = open();
  for (const [, end] of ENDINGS) end(fixture);
  expect(fixture.context.signal.reason).toBe(CLOSING);
});

test.each([
  ["a response", undefined, Code.Canceled],
  ["an error", new ConnectError("no", Code.NotFound), Code.NotFound],
])("a call that ends with %s aborts its signal and leaves no timer or listener", (_, reason, code) => {
  for (const isAskedBefore of [true, false]) {
    const { context, shutdown } = open({ deadlineMs: 1_000 });
    if (isAskedBefore) expect(context.signal.aborted).toBe(false);
    context.finish(reason);
    expect(ConnectError.from(context.signal.reason)).toMatchObject({ code });
    expect([vi.getTimerCount(), getEventListeners(shutdown.signal, "abort")]).toEqual([0, []]);
  }
});

test.each([
  [0, true],
  [MAX_31_BITS, true],
  // This exceeds the maximum delay of a timer.
  [MAX_31_BITS + 1, false],
  [undefined, false],
])("a deadline of %s ms eventually expires: %s", (deadlineMs, passes) => {
  const { context } = open({ deadlineMs });
  const { signal } = context;
  expect(context.timeoutMs()).toBe(deadlineMs);
  vi.runAllTimers();
  expect(signal.aborted).toBe(passes);
});

test.each([0, 600, 999])("a signal first read after %d ms still aborts at the deadline", (readMs) => {
  const { context } = open({ deadlineMs: 1_000 });
  vi.advanceTimersByTime(readMs);
  const { signal } = context;
  vi.advanceTimersByTime(999 - readMs);
  expect([signal.aborted, context.timeoutMs()]).toEqual([false, 1]);
  vi.advanceTimersByTime(1);
  expect(signal.reason).toMatchObject({ code: Code.DeadlineExceeded });
});

test("a signal first read after the deadline is already aborted", () => {
  const { context } = open({ deadlineMs: 1_000 });
  vi.advanceTimersByTime(1_000);
  expect(context.signal.reason).toMatchObject({ code: Code.DeadlineExceeded });
});

test("a deadline in microseconds, as Go's clients send it, leaves whole milliseconds", () => {
  expect(open({ deadlineMs: 1_999.873 }).context.timeoutMs()).toBe(1_999);
});
