// Tests what both ends of a stream observe when its handler repeats an operation or performs it too late.

import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { encodeTrailers } from "../../../src/rpc/http2/header-encoder.js";
import type { ServerStream } from "../../../src/rpc/http2/server-stream.js";
import { inMemoryStream } from "../support/streams.js";
import { OK } from "./in-memory-connection.js";

beforeEach(() => void vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] }));
afterEach(() => void vi.useRealTimers());

function open(capacity?: number) {
  const inMemory = inMemoryStream({}, capacity);
  const events: string[] = [];
  inMemory.stream.receive({
    data: (piece) => events.push(`data ${piece}`),
    end: () => events.push("end"),
    drain: () => events.push("drain"),
    close: () => events.push("close"),
  });
  return { ...inMemory, events };
}

const ENDINGS: Readonly<Record<string, (stream: ServerStream) => void>> = {
  "a response without a body": (stream) => stream.respond(OK, true),
  "a response that waits for flow control": (stream) => stream.end(Buffer.from("all")),
  "a reset": (stream) => stream.reset(2),
  "its client has disconnected": (stream) => stream.close(),
};

test.each(Object.entries(ENDINGS))("further writes are ignored once the stream is finished: %s", (_, end) => {
  const [plain, pushed] = [open(0), open(0)];

  for (const { stream } of [plain, pushed]) end(stream);
  const { stream } = pushed;

  stream.respond(OK);
  expect(stream.write(Buffer.from("more"))).toBe(true);
  stream.end(Buffer.from("more"), encodeTrailers([["x-more", "1"]]));
  for (const { widen } of [plain, pushed]) widen(100);
  expect(pushed.received).toEqual(plain.received);
});

test.each(Object.entries(ENDINGS))("request data is discarded once the stream is finished: %s", (_, end) => {
  const { stream, received, events } = open(0);
  stream.pause();
  end(stream);
  stream.take(Buffer.from("late"));
  expect(received.releasedBytes).toBe(4);
  stream.resume();
  stream.requestEnded();
  expect(events.filter((event) => event !== "close")).toEqual([]);
});

test("a reset drops buffered data in both directions and reports the close once", () => {
  const { stream, received, events, widen } = open(0);
  stream.onEnd(() => events.push("listener"));
  stream.pause();
  stream.take(Buffer.from("held"));
  stream.write(Buffer.from("unsent"));
  stream.reset(2);
  stream.reset(8);
  stream.close();
  stream.resume();
  widen(100);
  expect(received).toEqual({ headers: [], body: "", ends: [{ reset: 2 }], releasedBytes: 4 });
  expect([stream.hasMore, events]).toEqual([false, ["close", "listener"]]);
});

test("the end of a request is reported once, however often the stream is resumed", () => {
  const { stream, events } = open();
  stream.pause();
  stream.take(Buffer.from("a"));
  stream.requestEnded();
  expect(events).toEqual([]);
  stream.resume();
  stream.resume();
  expect(events).toEqual(["data a", "end"]);
});

test("pausing at the last chunk delays the end until the stream is resumed", () => {
  const { stream } = inMemoryStream();
  const end = vi.fn();
  stream.receive({ data: () => stream.pause(), end });
  stream.pause();
  stream.take(Buffer.from("a"));
  stream.requestEnded();
  stream.resume();
  expect(end).not.toHaveBeenCalled();
  stream.resume();
  expect(end).toHaveBeenCalledOnce();
});

test("single bytes that arrive while paused are coalesced into a few chunks", () => {
  const { stream, events } = open();
  stream.pause();
  for (let bytes = 0; bytes < 1_000; bytes += 1) stream.take(Buffer.from("a"));
  stream.resume();
  expect(events.length).toBeLessThan(20);
});

test("drain fires once, when all buffered data has been sent", () => {
  const { stream, events, widen } = open(0);
  for (const text of ["ab", "cd"]) stream.write(Buffer.from(text));
  widen(3);
  expect(events).toEqual([]);
  widen(100);
  stream.write(Buffer.from("ef"));
  expect(events).toEqual(["drain"]);
});

test("drain fires again after a write from the drain callback is buffered", () => {
  const { stream, received, widen } = inMemoryStream({}, 0);
  const texts = ["b", "c"];
  const drain = () => stream.write(Buffer.from(texts.shift() ?? ""));
  stream.receive({ data: () => undefined, end: () => undefined, drain });
  stream.write(Buffer.from("a"));
  for (const _ of "abc") widen(1);
  expect(received.body).toBe("abc");
});

test("an unfinished request is reset with NO_ERROR two seconds after the response", () => {
  const { stream, received, widen } = open(0);
  stream.end(Buffer.from("all"));
  vi.advanceTimersByTime(10_000);
  widen(3);
  vi.advanceTimersByTime(1_999);
  expect(received.ends).toEqual(["with data"]);
  vi.advanceTimersByTime(1);
  expect(received.ends).toEqual(["with data", { reset: 0 }]);
});
