// The real clock, with delays that the timers of Node.js would take for none.

import { expect, onTestFinished, test, vi } from "vitest";
import { systemClock } from "../../../src/node/loop/system-clock.js";

test.each([0, Number.POSITIVE_INFINITY, 30 * 24 * 3_600_000])(
  "what is due every %d ms never is",
  (periodMs) => {
    vi.useFakeTimers();
    onTestFinished(() => void vi.useRealTimers());
    systemClock.every(periodMs, () => {});
    expect(vi.getTimerCount()).toBe(0);
  },
);

test("what is due in months does not happen at once", () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  let times = 0;
  systemClock.after(90 * 24 * 3_600_000, () => {
    times += 1;
  });
  vi.advanceTimersByTime(3_600_000);
  expect(times).toBe(0);
});

test("setting the date does not move it", () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const beforeMs = systemClock.nowMs();
  vi.setSystemTime(0);
  expect(systemClock.nowMs()).toBe(beforeMs);
});

test("what is to run soon comes after the events that wait, and before those that come later", async () => {
  const order: string[] = [];
  setImmediate(() => order.push("waiting"));
  systemClock.soon(() => order.push("soon"));
  await new Promise((resolve) => setImmediate(resolve));
  expect(order).toEqual(["waiting", "soon"]);
});
