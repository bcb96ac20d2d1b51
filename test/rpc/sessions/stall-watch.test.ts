// A StallWatch aborts a long operation when it makes no progress, when its caller cancels, or on request.

import { getEventListeners } from "node:events";
import { expect, onTestFinished, test } from "vitest";
import { StallWatch } from "../../../src/rpc/sessions/stall-watch.js";
import { TransportError } from "../../../src/rpc/transport-errors.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";

const never = new Promise<never>(() => {});
const reasonOf = (work: Promise<unknown>) => work.then(String, ({ message }: Error) => message);

test("an operation may run indefinitely while it makes progress", async () => {
  const clock = new ManualClock();
  const watch = new StallWatch(clock, 400);
  const waiting = reasonOf(watch.guard(never));
  for (let times = 0; times < 20; times += 1) {
    await clock.advance(390);
    watch.moved();
  }
  expect(watch.signal.aborted).toBe(false);
  expect(await watch.guard(Promise.resolve("done"))).toBe("done");
  expect(await reasonOf(watch.guard(Promise.reject(new Error("failed"))))).toBe("failed");
  await clock.advance(300);
  expect(watch.signal.aborted).toBe(false);
  await clock.advance(200);
  expect(await waiting).toBe("no data was transferred for 400 ms");
  watch.stop();
  expect(clock.timerCount).toBe(0);
});

test.each(["before", "while", "after"])(
  "aborts when its caller cancels %s the operation is awaited",
  async (when) => {
    const clock = new ManualClock();
    const caller = new AbortController();
    const gone = new Error("the caller disconnected");
    if (when === "before") caller.abort(gone);
    const watch = new StallWatch(clock, 400, caller.signal);
    const waiting = when === "after" ? undefined : reasonOf(watch.guard(never));
    caller.abort(gone);
    expect(await (waiting ?? reasonOf(watch.guard(never)))).toBe("the caller disconnected");
    watch.stop();
    expect(clock.timerCount).toBe(0);
  },
);

test("the first abort reason wins, and a stopped watch never aborts", async () => {
  const clock = new ManualClock();
  const caller = new AbortController();
  const [watch, ended] = [
    new StallWatch(clock, 400, caller.signal),
    new StallWatch(clock, 400, caller.signal),
  ];
  ended.stop();
  watch.abort(new TransportError("stopped", "the group is closing"));
  caller.abort(new Error("the caller disconnected"));
  await clock.advance(1_000);
  expect(await reasonOf(watch.guard(never))).toBe("the group is closing");
  expect(ended.signal.aborted).toBe(false);
  watch.stop();
});

test("a failure after the abort is not an unhandled rejection", async () => {
  const unhandled: unknown[] = [];
  const note = (error: unknown): void => void unhandled.push(error);
  process.on("unhandledRejection", note);
  onTestFinished(() => void process.off("unhandledRejection", note));
  const watch = new StallWatch(
    new ManualClock(),
    400,
    AbortSignal.abort(new Error("the caller disconnected")),
  );
  const work = Promise.reject(new Error("failed"));
  expect(await reasonOf(watch.guard(work))).toBe("the caller disconnected");
  await new Promise((resolve) => setImmediate(resolve));
  expect(unhandled).toEqual([]);
  watch.stop();
});

test("an operation that never makes progress fails exactly at the limit", async () => {
  const clock = new ManualClock();
  const watch = new StallWatch(clock, 400);
  await clock.advance(399);
  expect(watch.signal.aborted).toBe(false);
  await clock.advance(1);
  expect(watch.signal.reason).toMatchObject({ failure: "frozen" });
  watch.stop();
});

test("guarded operations leave no listeners behind", async () => {
  const watch = new StallWatch(new ManualClock(), 400);
  for (const work of [Promise.resolve(), Promise.reject(new Error("failed"))])
    await reasonOf(watch.guard(work));
  expect(getEventListeners(watch.signal, "abort")).toEqual([]);
  watch.stop();
});
