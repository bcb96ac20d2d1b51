import { expect, test } from "vitest";
import { OfferBackoff } from "../../../../src/raft/runtime/snapshots/offer-backoff.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";

function offersOf() {
  const clock = new ManualClock();
  const offers = new OfferBackoff(clock);
  /** Returns how long each of the next offers is delayed when it is tried continuously. */
  const waitsMs = (to: bigint, count: number, matched = 0n) =>
    Array.from({ length: count }, () => {
      const startMs = clock.nowMs();
      while (!offers.tryOffer(to, matched) && clock.nowMs() - startMs < 60_000) clock.jump(10);
      return clock.nowMs() - startMs;
    });
  return { clock, waitsMs };
}

test("the delay between offers doubles, up to five seconds", () => {
  expect(offersOf().waitsMs(2n, 11)).toEqual([0, 50, 100, 200, 400, 800, 1_600, 3_200, 5_000, 5_000, 5_000]);
});

test("a peer that has installed its snapshot gets the next one at once", () => {
  const { waitsMs } = offersOf();
  waitsMs(2n, 5);
  expect([...waitsMs(2n, 1, 10n), ...waitsMs(2n, 3, 20n)]).toEqual([0, 0, 50, 100]);
});

test("each peer has its own backoff", () => {
  const { waitsMs } = offersOf();
  waitsMs(2n, 5);
  expect(waitsMs(3n, 2)).toEqual([0, 50]);
  expect(waitsMs(2n, 2)).toEqual([750, 1_600]);
});

test.each([
  { afterMs: 9_999, nextMs: 1_600 },
  { afterMs: 10_000, nextMs: 50 },
])("the backoff resets after ten seconds without an offer: %o", ({ afterMs, nextMs }) => {
  const { clock, waitsMs } = offersOf();
  waitsMs(2n, 5);
  clock.jump(afterMs);
  expect(waitsMs(2n, 2)).toEqual([0, nextMs]);
});
