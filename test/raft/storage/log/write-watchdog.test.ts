// The watchdog detects a hanging write, but does not blame the disk when the process was suspended or its thread pool is busy.

import { beforeEach, expect, test, vi } from "vitest";
import { WriteWatchdog } from "../../../../src/raft/storage/log/write-watchdog.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";

const LIMIT_MS = 30_000;
const onStalled = vi.fn();
beforeEach(() => onStalled.mockClear());

function watchdogOn(clock: ManualClock, isWaitingForThread = (): boolean => false): WriteWatchdog {
  return new WriteWatchdog({ clock, limitMs: LIMIT_MS, isWaitingForThread, onStalled });
}

test("a write gets the full timeout once it has a thread", async () => {
  const clock = new ManualClock();
  const busyUntilMs = clock.nowMs() + 2 * LIMIT_MS;
  watchdogOn(clock, () => clock.nowMs() <= busyUntilMs).begin();
  await clock.advance(3 * LIMIT_MS - 1);
  expect(onStalled).not.toHaveBeenCalled();
  await clock.advance(1);
  expect(onStalled).toHaveBeenCalledOnce();
});

test("the timeout restarts after the machine was suspended", async () => {
  const clock = new ManualClock();
  const watchdog = watchdogOn(clock);
  watchdog.begin();
  await clock.stall(3 * LIMIT_MS);
  await clock.advance(LIMIT_MS - 1);
  expect(onStalled).not.toHaveBeenCalled();
  await clock.advance(1);
  expect(onStalled).toHaveBeenCalledOnce();
});

test.each([
  ["while another write's timer is running", () => {}],
  ["after all writes have ended", (watchdog: WriteWatchdog) => watchdog.stop()],
  ["after a long idle period", (_: WriteWatchdog, clock: ManualClock) => clock.advance(2 * LIMIT_MS)],
])("a write that begins %s gets exactly the full timeout", async (_, rest) => {
  const clock = new ManualClock();
  const watchdog = watchdogOn(clock);
  watchdog.begin();
  await clock.advance(LIMIT_MS - 10);
  watchdog.end();
  await rest(watchdog, clock);
  watchdog.begin();
  await clock.advance(LIMIT_MS - 1);
  expect(onStalled).not.toHaveBeenCalled();
  await clock.advance(1);
  expect(onStalled).toHaveBeenCalledOnce();
});

test("writes share one timer, which is cleared when idle or stopped", async () => {
  const clock = new ManualClock();
  const watchdog = watchdogOn(clock);
  for (let write = 0; write < 3; write += 1) {
    watchdog.begin();
    watchdog.end();
  }
  expect(clock.timerCount).toBe(1);
  await clock.advance(LIMIT_MS);
  expect(clock.timerCount).toBe(0);
  watchdog.begin();
  watchdog.stop();
  expect(clock.timerCount).toBe(0);
  expect(onStalled).not.toHaveBeenCalled();
});

test.each([
  { lateMs: LIMIT_MS / 4, calls: 1 },
  { lateMs: LIMIT_MS / 4 + 1, calls: 0 },
])(
  "a timer over a quarter of the limit late counts as a suspension: $lateMs ms",
  async ({ lateMs, calls }) => {
    const clock = new ManualClock();
    watchdogOn(clock).begin();
    await clock.advance(LIMIT_MS - 1);
    await clock.stall(1 + lateMs);
    expect(onStalled).toHaveBeenCalledTimes(calls);
  },
);
