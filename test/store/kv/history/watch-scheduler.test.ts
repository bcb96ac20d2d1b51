// Watches get a few milliseconds of each event loop turn, in arrival order.

import { expect, test } from "vitest";
import { WatchScheduler } from "../../../../src/store/kv/history/watch-scheduler.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";

function start() {
  const clock = new ManualClock();
  const scheduler = new WatchScheduler(clock);
  let done = "";
  /** Takes two milliseconds. */
  const work = async (name: string) => {
    const turn = scheduler.next();
    if (turn !== undefined) await turn;
    clock.jump(2);
    done += name;
  };
  return { clock, scheduler, work, done: () => done };
}

test("watches get 5 ms per event loop turn, even after an idle period", async () => {
  const { clock, scheduler, work, done } = start();
  for (const before of ["", "abcdefghijkl"]) {
    for (const name of "abcdefghijkl") void work(name);
    expect([done(), scheduler.areAwaited]).toEqual([`${before}abc`, true]);
    const counts = new Set<number>();
    const sample = () => {
      counts.add(done().length - before.length);
      if (scheduler.areAwaited) clock.soon(sample);
    };
    clock.soon(sample);
    await clock.advance(1_000);
    expect([done(), scheduler.areAwaited]).toEqual([`${before}abcdefghijkl`, false]);
    expect([...counts].length).toBeGreaterThanOrEqual(3);
    expect([...counts].length).toBeLessThanOrEqual(4);
  }
});

test("a new watch queues behind those already waiting", async () => {
  const { clock, work, done } = start();
  for (const name of "abc") void work(name);
  void work("d").then(() => work("g"));
  for (const name of "ef") void work(name);
  await clock.settle();
  expect(done()).toBe("abcdefg");
});

test("the round after a large one is delayed, so that events accumulate", async () => {
  const clock = new ManualClock();
  const scheduler = new WatchScheduler(clock);
  for (let watch = 0; watch < 1_000; watch += 1) expect(scheduler.next()).toBeUndefined();
  await clock.settle();
  let hasRun = false;
  void scheduler.next()?.then(() => {
    hasRun = true;
  });
  await clock.advance(10);
  expect(hasRun).toBe(false);
  await clock.advance(50);
  expect([hasRun, scheduler.next()]).toEqual([true, undefined]);
});
