// The periodic work of many streams, in simulated time.

import { expect, test } from "vitest";
import { withSharedIntervals } from "../../src/server/process/process-clocks.js";
import { ManualClock } from "../../src/testing/manual-clock.js";
import { Random } from "../../src/testing/time/random.js";
import { SpreadInterval } from "../../src/util/spread.js";

const INTERVAL_MS = 4_000;

test("a task runs once in every interval until it is cancelled, while others come and go", async () => {
  const [clock, random] = [new ManualClock(), new Random(1)];
  const interval = new SpreadInterval(clock, INTERVAL_MS);
  const ends: Promise<{ readonly runs: number[]; readonly expected: number[] }>[] = [];
  const live = async (intervals: number) => {
    const addedMs = clock.nowMs();
    const runs: number[] = [];
    const cancel = interval.add(() => runs.push(Math.ceil((clock.nowMs() - addedMs) / INTERVAL_MS)));
    await new Promise<void>((resolve) => clock.after(intervals * INTERVAL_MS + 0.5, resolve));
    cancel();
    return { runs, expected: Array.from({ length: intervals }, (_, at) => at + 1) };
  };
  for (let task = 0; task < 1_500; task += 1) {
    ends.push(live(random.int(0, 4)));
    if (random.chance(0.1)) await clock.advance(random.int(0, 100));
  }
  await clock.advance(5 * INTERVAL_MS);
  for (const { runs, expected } of await Promise.all(ends)) expect(runs).toEqual(expected);
  expect(clock.timerCount).toBe(0);
});

test("the tasks of many groups in one process do not run together", async () => {
  const clock = new ManualClock();
  const groupClock = withSharedIntervals(clock);
  const times: number[] = [];
  for (let group = 0; group < 200; group += 1)
    new SpreadInterval(groupClock, INTERVAL_MS).add(() => times.push(clock.nowMs()));
  await clock.advance(2 * INTERVAL_MS);
  expect(times).toHaveLength(400);
  expect(new Set(times).size).toBeGreaterThanOrEqual(40);
});
