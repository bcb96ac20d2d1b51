import { describe, expect, expectTypeOf, test } from "vitest";
import { z } from "zod";
import {
  type CommandContext,
  defineDatabase,
  defineDurableMachine,
  type Machine,
} from "../../../src/database/index.js";
import { BusyClock } from "../../support/busy-clock.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { LIST_KINDS, type List } from "../kinds.js";
import { copyState, inChunks, snapshotOf, standalone } from "../support.js";

const COMMANDS = {
  add: {
    input: z.number(),
    apply(list: List, amount: number, { reject }: CommandContext) {
      const length = list.push(amount);
      return amount < 0 ? reject("negative") : length;
    },
  },
  note: { input: z.string(), apply() {} },
};

const DONE = { done: true, value: undefined };

describe.each(LIST_KINDS)("in %s", (_, define) => {
  const machine = define(COMMANDS, { changeHistory: { maxChanges: 3, maxBytes: 1_000 } });
  /** Only the changes of a database list rows. */
  const rows = (...written: [key: number, item: number][]): object =>
    machine.isDatabase
      ? { rows: written.map(([key, item]) => ({ table: "items", key, deleted: false, value: { item } })) }
      : {};

  test("the feed yields newly applied commands, except rejected and duplicate ones", async () => {
    const { commands, changes } = await standalone(machine);
    await commands.add(1);
    const feed = changes();
    const first = feed.next();
    await commands.add(2, { idempotencyKey: "k" });
    await commands.add(2, { idempotencyKey: "k" });
    await expect(commands.add(-1)).rejects.toThrow("negative");
    await commands.note("größe");

    expect((await first).value).toEqual({
      index: 2n,
      now: 1_000,
      command: "add",
      input: 2,
      result: 2,
      ...rows([2, 2]),
    });
    for await (const change of feed) {
      if (change.command === "add") expectTypeOf(change.result).toEqualTypeOf<number>();
      expect(change).toEqual({
        index: 5n,
        now: 1_000,
        command: "note",
        input: "größe",
        result: undefined,
        ...rows(),
      });
      break;
    }
  });

  test("the feed resumes from a retained or future index, but not a compacted one", async () => {
    // The history would grow for a feed that has had to wait for the event loop.
    const { commands, changes } = await standalone(machine, { clock: new BusyClock() });
    const [slow, ahead] = [changes(), changes({ after: 4n }).next()];
    for (let count = 0; count < 5; count += 1) await commands.add(1);

    expect((await changes({ after: 2n }).next()).value?.index).toBe(3n);
    expect((await ahead).value?.index).toBe(5n);
    await expect(slow.next()).rejects.toMatchObject({
      name: "ChangesCompacted",
      after: 0n,
      compactedIndex: 2n,
    });
    await commands.note("x".repeat(880));
    await expect(changes({ after: 4n }).next()).rejects.toMatchObject({ compactedIndex: 5n });
  });

  test.each([
    { until: 0n, expected: [] },
    { until: 1n, expected: [1n] },
    { until: 2n, expected: [1n] },
    { until: 4n, expected: [1n, 3n] },
  ])("a feed ends at index $until, whether it is past or future", async ({ until, expected }) => {
    const { commands, changes } = await standalone(machine);
    const indexes = async (): Promise<bigint[]> => {
      const found: bigint[] = [];
      for await (const { index } of changes({ after: 0n, until })) found.push(index);
      return found;
    };
    const waiting = indexes();
    for (const amount of [1, -1, 1, -1]) await Promise.allSettled([commands.add(amount)]);

    expect([await waiting, await indexes()]).toEqual([expected, expected]);
  });

  test("a feed refuses an end that is not a log index", async () => {
    const { changes } = await standalone(machine);
    expect(() => changes({ until: JSON.parse("4") })).toThrow("until must be a log index");
  });

  test("the feed resumes after a change only in the history that contains it", async () => {
    const { commands, changes } = await standalone(machine);
    await commands.add(1);
    await commands.add(2);
    const next = (index: bigint, now: number) => changes({ after: { index, now } }).next();

    expect((await next(1n, 1_000)).value?.index).toBe(2n);
    await expect(next(1n, 999), "another command has the index").rejects.toThrow(
      "belongs to another cluster",
    );
    await expect(next(9n, 1_000), "the index was never reached").rejects.toThrow(
      "belongs to another cluster",
    );
  });

  test("a waiting feed continues with the changes in a snapshot, and reports those that are gone", async () => {
    const [leader, follower] = [await standalone(machine), await standalone(machine)];
    const gone = expect(follower.changes().next()).rejects.toMatchObject({ compactedIndex: 1n });
    const retained = follower.changes({ after: 1n }).next();
    for (let count = 0; count < 4; count += 1) await leader.commands.add(1);
    await copyState(leader.stateMachine, follower.stateMachine);
    await gone;
    expect((await retained).value).toEqual({
      index: 2n,
      now: 1_000,
      command: "add",
      input: 1,
      result: 2,
      ...rows([2, 1]),
    });
  });

  test("a state that is restored at another index has no earlier changes", async () => {
    const { commands, changes, stateMachine } = await standalone(machine);
    await commands.add(1);
    await stateMachine.restore(9n, inChunks(await snapshotOf(stateMachine)));
    await expect(changes({ after: 1n }).next()).rejects.toMatchObject({ compactedIndex: 9n });
  });

  test("a waiting feed ends on abort or return, and stops watching", async () => {
    const { changes, stateMachine } = await standalone(machine);
    const controller = new AbortController();
    const [aborted, returned] = [changes({ signal: controller.signal }), changes()];
    const waiting = Promise.all([aborted.next(), returned.next()]);
    expect(stateMachine.isWatched).toBe(true);
    controller.abort();
    await returned.return?.();
    expect([await waiting, stateMachine.isWatched]).toEqual([[DONE, DONE], false]);
  });

  test("the feed yields every retained change, whatever their sizes", async () => {
    const { commands, changes } = await standalone(
      define(
        { echo: { input: z.string(), apply: (_, text) => text } },
        { changeHistory: { maxChanges: 50 } },
      ),
    );
    const texts = Array.from({ length: 80 }, (_, at) => "é".repeat(at === 60 ? 200_000 : at * 7));
    for (const text of texts) await commands.echo(text);
    const feed = changes({ after: 30n });
    for (const text of texts.slice(30))
      expect((await feed.next()).value).toMatchObject({ input: text, result: text });
  });
});

const notes = {
  tables: {},
  changeHistory: { maxChanges: 3 },
  commands: { note: { input: z.string(), apply: (_: unknown, text: string) => text.length } },
};

test.each<[string, Machine]>([
  ["a durable machine", defineDurableMachine(notes)],
  ["a database", defineDatabase(notes)],
])("%s retains its changes across restarts, and deletes older ones", async (_, machine) => {
  const dir = temporaryFolder();
  for (let start = 0; start < 4; start += 1) {
    const { commands, stateMachine } = await standalone(machine, { dir });
    for (const length of [100_000, start]) await commands["note"]?.("x".repeat(length));
    await stateMachine.close();
  }
  const { changes, stateMachine } = await standalone(machine, { dir });
  const feed = changes({ after: 5n });
  for (const result of [2, 100_000, 3]) expect((await feed.next()).value).toMatchObject({ result });
  await expect(changes({ after: 4n }).next()).rejects.toMatchObject({ compactedIndex: 5n });
  expect((await snapshotOf(stateMachine)).length).toBeLessThan(200_000);
});
