// Tests that the event loop keeps turning, however many feeds and commands wait.

import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, test } from "vitest";
import { z } from "zod";
import { defineMachine } from "../../src/database/index.js";
import { BusyClock } from "../support/busy-clock.js";
import { standalone } from "./support.js";

async function start(maxChanges = 1_000) {
  const clock = new BusyClock();
  const machine = defineMachine({
    initial: {},
    changeHistory: { maxChanges },
    commands: { work: { input: z.number(), apply: (_, ms) => clock.jump(ms) } },
  });
  return { clock, ...(await standalone(machine, { clock })) };
}

test.each([
  { feeds: 200, before: 0, after: 3 },
  { feeds: 1, before: 100, after: 0 },
  { feeds: 10, before: 20, after: 20 },
])(
  "$feeds feeds get $before old and $after new changes in order, in short turns",
  async ({ feeds, before, after }) => {
    const { clock, commands, changes } = await start();
    const write = async (count: number) => {
      for (let written = 0; written < count; written += 1) await commands.work(0);
    };
    const follow = async () => {
      const seen: number[] = [];
      for await (const { index } of changes({ after: 0n, until: BigInt(before + after) })) {
        seen.push(Number(index) - 1);
        clock.jump(1);
      }
      expect(seen).toEqual([...Array(before + after).keys()]);
    };
    await write(before);
    const all = () => Promise.all([...Array.from({ length: feeds }, follow), write(after)]);
    expect(await clock.longestTurnOf(all)).toBeLessThanOrEqual(25);
  },
);

test("a single cheap feed keeps up with commands that leave no time, however short the history is", async () => {
  const { commands, changes } = await start(1);
  const follow = async () => {
    let count = 0;
    for await (const _ of changes({ until: 20n })) count += 1;
    return count;
  };
  const following = follow();
  for (let count = 0; count < 20; count += 1) await commands.work(50);
  expect(await following).toBe(20);
});

test("a feed that waits for its turn keeps the order of its calls, and can be ended", async () => {
  const { clock, commands, changes } = await start();
  const [feed, ended] = [changes(), changes()];
  for (let count = 0; count < 4; count += 1) await commands.work(0);
  await feed.next();
  clock.jump(100);
  const waiting = [feed.next(), feed.next(), feed.next(), ended.next()];
  await ended.return?.();
  expect((await Promise.all(waiting)).map(({ value }) => value?.index)).toEqual([2n, 3n, 4n, undefined]);
});

test("a batch ends after a costly command, and the next one continues there", async () => {
  const [leader, { stateMachine }] = [await start(), await start()];
  for (const ms of [0, 0, 50, 0, 0]) await leader.commands.work(ms);
  const batch = leader.log.map((data, at) => ({ index: BigInt(at + 1), term: 1n, data }));
  expect(await stateMachine.apply(batch, 5n, 1_000)).toHaveLength(3);
  expect(stateMachine.appliedIndex).toBe(3n);
  expect(await stateMachine.apply(batch.slice(3), 5n, 1_000)).toHaveLength(2);
});

test("feeds that wait for their turn get a burst that exceeds the history, which then shrinks again", async () => {
  const { commands, changes } = await start(5);
  const follow = async () => {
    let count = 0;
    for await (const _ of changes({ until: 20n })) count += 1;
    return count;
  };
  const feeds = Array.from({ length: 50 }, follow);
  for (let count = 0; count < 20; count += 1) await commands.work(0);
  expect(await Promise.all(feeds)).toEqual(feeds.map(() => 20));
  await commands.work(0);
  await expect(changes({ after: 10n }).next()).rejects.toThrow("cannot resume");
});

test.each([
  { feeds: 9, consumeMs: 5, pauses: false },
  { feeds: 16, consumeMs: 1, pauses: false },
  { feeds: 16, consumeMs: 1, pauses: true },
])(
  "commands wait for $feeds feeds that ask for their next change (pauses: $pauses)",
  async ({ feeds, consumeMs, pauses }) => {
    const { clock, commands, changes } = await start(10);
    const follow = async () => {
      let count = 0;
      for await (const _ of changes({ until: 300n })) {
        clock.jump(consumeMs);
        count += 1;
        if (pauses && count % 50 === 0) await nextTurn();
      }
      return count;
    };
    const counts = Promise.all(Array.from({ length: feeds }, follow));
    const write = async () => {
      for (let count = 0; count < 300; count += 1) {
        await commands.work(0);
        if (count % 10 === 0) await nextTurn();
      }
      expect(await counts).toEqual(Array(feeds).fill(300));
    };
    expect(await clock.longestTurnOf(write)).toBeLessThanOrEqual(100);
  },
);

test("commands never wait for a feed that has stopped asking", async () => {
  const { commands, changes } = await start(5);
  const feeds = Array.from({ length: 20 }, () => changes());
  await Promise.all([...feeds.map((feed) => feed.next()), commands.work(0)]);
  for (let count = 0; count < 50; count += 1) await commands.work(0);
  await expect(feeds[0]?.next()).rejects.toThrow("cannot resume");
  await expect(changes({ after: 40n }).next()).rejects.toThrow("cannot resume");
});

test("a feed that asks gets a whole batch that exceeds the history", async () => {
  const [leader, { stateMachine, changes }] = [await start(), await start(1)];
  for (let count = 0; count < 20; count += 1) await leader.commands.work(0);
  const follow = async () => {
    let count = 0;
    for await (const _ of changes({ until: 20n })) count += 1;
    return count;
  };
  const following = follow();
  await stateMachine.apply(
    leader.log.map((data, at) => ({ index: BigInt(at + 1), term: 1n, data })),
    20n,
  );
  expect(await following).toBe(20);
});
