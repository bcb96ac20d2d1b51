// The groups of a process tick together, regardless of when each one started.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { Ticker } from "../../../src/raft/runtime/ticker.js";
import { processClocks, withSharedIntervals } from "../../../src/server/process/process-clocks.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { propertyRuns } from "../../support/property.js";

const TICK_MS = 100;

test("groups started at different times share one timer and never tick early", async () => {
  const manual = new ManualClock();
  const clock = withSharedIntervals(manual);
  const startedMs = manual.nowMs();
  const ticks: string[] = [];
  const stalls: number[] = [];
  const start = (name: string): Ticker => {
    const ticker = new Ticker({
      clock,
      tickIntervalMs: TICK_MS,
      maxTicksAtOnce: 2,
      wake: () => ticks.push(`${name} ${manual.nowMs() - startedMs}`),
      stalled: (stalledMs) => stalls.push(stalledMs),
    });
    ticker.start();
    return ticker;
  };
  const first = start("a");
  await manual.advance(TICK_MS / 2);
  const second = start("b");
  await manual.advance(TICK_MS / 4);
  const third = start("c");
  expect(manual.timerCount).toBe(1);
  await manual.advance(1.5 * TICK_MS);
  expect(ticks).toEqual(["a 100", "a 200", "b 200", "c 200"]);
  expect(stalls).toEqual([]);
  first.stop();
  await manual.advance(TICK_MS);
  expect(ticks.slice(4)).toEqual(["b 300", "c 300"]);
  second.stop();
  third.stop();
  expect(manual.timerCount).toBe(0);
});

test("callbacks repeat until cancelled, with one timer per period in use", async () => {
  const step = fc.record({
    kind: fc.constantFrom("begin", "begin", "cancel", "wait"),
    periodMs: fc.constantFrom(20, 50),
    at: fc.nat({ max: 5 }),
  });
  const property = fc.property(fc.array(step, { maxLength: 30 }), async (steps) => {
    const manual = new ManualClock();
    const clock = withSharedIntervals(manual);
    const started: {
      periodMs: number;
      runs: number;
      expected: number;
      isOver: boolean;
      cancel: () => void;
    }[] = [];
    /** The start time of each period's timer. */
    const since = new Map<number, number>();
    const run = (own: { runs: number }) => () => {
      own.runs += 1;
    };
    for (const { kind, periodMs, at } of steps) {
      if (kind === "begin") {
        const own = { periodMs, runs: 0, expected: 0, isOver: false, cancel: () => {} };
        own.cancel = clock.every(periodMs, run(own));
        if (!since.has(periodMs)) since.set(periodMs, manual.nowMs());
        started.push(own);
      } else if (kind === "cancel") {
        // The callback may already have been cancelled.
        const own = started[at];
        own?.cancel();
        if (own !== undefined) own.isOver = true;
      } else {
        const beforeMs = manual.nowMs();
        await manual.advance(30);
        for (const own of started.filter(({ isOver }) => !isOver)) {
          const sinceMs = since.get(own.periodMs) ?? 0;
          const ticksAt = (ms: number) => Math.floor((ms - sinceMs) / own.periodMs);
          own.expected += ticksAt(manual.nowMs()) - ticksAt(beforeMs);
        }
      }
      const needed = new Set(started.flatMap((own) => (own.isOver ? [] : own.periodMs)));
      for (const known of since.keys()) if (!needed.has(known)) since.delete(known);
      expect(manual.timerCount).toBe(needed.size);
      expect(started.map(({ runs }) => runs)).toEqual(started.map(({ expected }) => expected));
    }
  });
  await fc.assert(property, propertyRuns(100));
});

test("the background checks of a process run on the timer of its ticks, and never early", async () => {
  const manual = new ManualClock();
  const { clock, groupClock } = processClocks(manual);
  const startedMs = manual.nowMs();
  const runs: string[] = [];
  const start = (periodMs: number) =>
    clock.every(periodMs, () => runs.push(`${periodMs} at ${manual.nowMs() - startedMs}`));
  const stopTicks = groupClock.every(TICK_MS, () => {});
  await manual.advance(30);
  const stops = [stopTicks, start(200), start(500)];
  expect(manual.timerCount).toBe(1);
  // Another period keeps its own timer, because the detection of a lost process counts its runs.
  stops.push(start(250));
  await manual.advance(570);
  expect(runs).toEqual(["250 at 280", "200 at 300", "200 at 500", "250 at 530", "500 at 600"]);
  for (const stop of stops) stop();
  expect(manual.timerCount).toBe(0);
});
