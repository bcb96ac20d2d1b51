// Tests the real clock, including delays for which the timers of Node.js would fire at once.

import { expect, onTestFinished, test, vi } from "vitest";
import { systemClock } from "../../src/util/system-clock.js";

test.each([0, Number.POSITIVE_INFINITY, 30 * 24 * 3_600_000])(
  "every() with a period of %d ms sets no timer",
  (periodMs) => {
    vi.useFakeTimers();
    onTestFinished(() => void vi.useRealTimers());
    systemClock.every(periodMs, () => {});
    expect(vi.getTimerCount()).toBe(0);
  },
);

test("after() with a delay of months does not fire at once", () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  let times = 0;
  systemClock.after(90 * 24 * 3_600_000, () => {
    times += 1;
  });
  vi.advanceTimersByTime(3_600_000);
  expect(times).toBe(0);
});

test("changing the system time does not affect nowMs()", () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const beforeMs = systemClock.nowMs();
  vi.setSystemTime(0);
  expect(systemClock.nowMs()).toBe(beforeMs);
});

test("soon() runs after pending immediates and before later ones", async () => {
  const order: string[] = [];
  setImmediate(() => order.push("waiting"));
  systemClock.soon(() => order.push("soon"));
  await new Promise((resolve) => setImmediate(resolve));
  expect(order).toEqual(["waiting", "soon"]);
});
