// Watches work for some milliseconds in each turn of the event loop, in the order in which they came.

import { expect, test } from "vitest";
import { WatchTurns } from "../../../../src/placement/kv/history/watch-turns.js";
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

test("each turn of the event loop has five milliseconds for watches, also after a time without any", async () => {
  const { clock, turns, work, done } = start();
  for (const before of ["", "abcdefghijkl"]) {
    for (const name of "abcdefghijkl") void work(name);
    expect([done(), turns.areAwaited]).toEqual([`${before}abc`, true]);
    const counts = new Set<number>();
    const look = () => {
      counts.add(done().length - before.length);
      if (turns.areAwaited) clock.soon(look);
    };
    clock.soon(look);
    await clock.advance(1_000);
    expect([done(), turns.areAwaited]).toEqual([`${before}abcdefghijkl`, false]);
    expect([...counts].length).toBeGreaterThanOrEqual(3);
    expect([...counts].length).toBeLessThanOrEqual(4);
  }
});

test("a watch that comes while others wait has its turn behind them", async () => {
  const { clock, work, done } = start();
  for (const name of "abc") void work(name);
  void work("d").then(() => work("g"));
  for (const name of "ef") void work(name);
  await clock.settle();
  expect(done()).toBe("abcdefg");
});

test("the round after one of many watches waits, so that their events accumulate", async () => {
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
