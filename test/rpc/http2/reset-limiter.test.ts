import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { ResetLimiter } from "../../../src/rpc/http2/reset-limiter.js";

beforeEach(() => void vi.useFakeTimers({ toFake: ["performance"] }));
afterEach(() => void vi.useRealTimers());

/** Returns the verdict for each reset. `waits` are the delays between resets. */
function verdicts(limiter: ResetLimiter, ...waits: readonly number[]): ("admitted" | "refused")[] {
  return waits.map((ms) => {
    vi.advanceTimersByTime(ms);
    return limiter.admit() ? "admitted" : "refused";
  });
}

const limits = { streamResetBurst: 3, streamResetsPerSecond: 2 };

test("admits one burst of resets and no more", () => {
  expect(verdicts(new ResetLimiter(limits), 0, 0, 0, 0)).toEqual([
    "admitted",
    "admitted",
    "admitted",
    "refused",
  ]);
});

test("admits resets at the configured rate after a burst", () => {
  const limiter = new ResetLimiter(limits);
  const steady = Array.from({ length: 20 }, () => 500);
  expect(verdicts(limiter, 0, 0, 0, ...steady)).not.toContain("refused");
  expect(verdicts(limiter, 400)).toEqual(["refused"]);
});

test("an idle period restores at most one burst", () => {
  const limiter = new ResetLimiter(limits);
  expect(verdicts(limiter, 0, 3_600_000, 0, 0, 0)).toEqual([
    "admitted",
    "admitted",
    "admitted",
    "admitted",
    "refused",
  ]);
});
