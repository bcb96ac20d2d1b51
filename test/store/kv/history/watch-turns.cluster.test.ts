// Watches get a few milliseconds of each event loop turn, in arrival order.

import { expect, test } from "vitest";
import { WatchTurns } from "../../../../src/store/kv/history/watch-turns.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";

function start() {
  const clock = new ManualClock();
  const turns = new WatchTurns(clock);
  let done = "";
  /** Takes two milliseconds. */
  const work = async (name: string) => {
    const turn = turns.next();
    if (turn !== undefined) await turn;
    clock.jump(2);
    done += name;
  };
  return { clock, turns, work, done: () => done };
}

test("watches get 5 ms per event loop turn, even after an idle period", async () => {
  const { clock, turns, work, done } = start();
  for (const before of ["", "abcdefghijkl"]) {
    for (const name of "abcdefghijkl") void work(name);
    expect([done(), turns.areAwaited]).toEqual([`${before}abc`, true]);
    const counts = new Set<number>();
    const sample = () => {
      counts.add(done().length - before.length);
      if (turns.areAwaited) clock.soon(sample);
    };
    clock.soon(sample);
    await clock.advance(1_000);
    expect([done(), turns.areAwaited]).toEqual([`${before}abcdefghijkl`, false]);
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
  const turns = new WatchTurns(clock);
  for (let watch = 0; watch < 1_000; watch += 1) expect(turns.next()).toBeUndefined();
  await clock.settle();
  let hasRun = false;
  void turns.next()?.then(() => {
    hasRun = true;
  });
  await clock.advance(10);
  expect(hasRun).toBe(false);
  await clock.advance(50);
  expect([hasRun, turns.next()]).toEqual([true, undefined]);
});
