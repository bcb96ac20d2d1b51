import { expect, test } from "vitest";
import { backoffMs } from "../../src/util/backoff.js";

const BACKOFF = { firstMs: 10, longestMs: 250 };

test("the delay doubles with each consecutive failure, up to its limit", () => {
  const waits = [0, 1, 2, 5, 10_000].map((failures) => backoffMs(BACKOFF, failures, () => 0.5));
  expect(waits).toEqual([7.5, 15, 30, 187.5, 187.5]);
});

test("jitter spreads the delay between half and all of it", () => {
  expect(backoffMs(BACKOFF, 0, () => 0)).toBe(5);
  expect(backoffMs(BACKOFF, 0, () => 0.999)).toBeCloseTo(10, 1);
});
