// What costs the server more than its client: a number of times at once, and so often per second from then on.

import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { ResetLimiter } from "../../../src/rpc/http2/reset-limiter.js";

beforeEach(() => void vi.useFakeTimers({ toFake: ["performance"] }));
afterEach(() => void vi.useRealTimers());

/** What becomes of resets, each so long after the one before. */
function verdicts(limiter: ResetLimiter, ...waits: readonly number[]): ("admitted" | "refused")[] {
  return waits.map((ms) => {
    vi.advanceTimersByTime(ms);
    return limiter.admit() ? "admitted" : "refused";
  });
}

const limits = { streamResetBurst: 3, streamResetsPerSecond: 2 };

test("as many as may be at once, and no more", () => {
  expect(verdicts(new ResetLimiter(limits), 0, 0, 0, 0)).toEqual([
    "admitted",
    "admitted",
    "admitted",
    "refused",
  ]);
});

test("then as many as may be per second, and no more", () => {
  const limiter = new ResetLimiter(limits);
  const steady = Array.from({ length: 20 }, () => 500);
  expect(verdicts(limiter, 0, 0, 0, ...steady)).not.toContain("refused");
  expect(verdicts(limiter, 400)).toEqual(["refused"]);
});

test("however long there was none", () => {
  const limiter = new ResetLimiter(limits);
  expect(verdicts(limiter, 0, 3_600_000, 0, 0, 0)).toEqual([
    "admitted",
    "admitted",
    "admitted",
    "admitted",
    "refused",
  ]);
});
