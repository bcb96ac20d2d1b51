// Views on the replicas of a test cluster. test/database/client has those of remote clients.

import { describe, expect, expectTypeOf, onTestFinished, test } from "vitest";
import { z } from "zod";
import type { RemoteDatabase } from "../../../src/client.js";
import {
  defineDatabase,
  type EmbeddedReplica,
  type RemoteCall,
  type Replica,
  reject,
  table,
  type ViewSelection,
  type ViewUpdate,
} from "../../../src/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { Random } from "../../../src/testing/time/random.js";
import { testCluster } from "../../../src/testing.js";

interface Item {
  owner?: number | undefined;
  text?: string;
  extra?: unknown;
}
type Write = [n: number, item?: Item | undefined];

const tables = {
  items: table<[string, number], Item>().index("byOwner", ["owner"]).index("byText", ["text"]),
  totals: table<string, number>(),
};
type Selection = ViewSelection<typeof tables>;

const keyOf = (n: number): [string, number] => [n % 2 === 0 ? "a" : "a\tb", n];
const machine = defineDatabase({
  tables,
  commands: {
    write: {
      input: z.custom<Write[]>(),
      apply({ items, totals }, writes, { index }) {
        for (const [n, item] of writes) {
          if (item === undefined) items.delete(keyOf(n));
          else items.put(keyOf(n), item);
        }
        totals.put("index", Number(index));
        return index;
      },
    },
    inflate: {
      input: z.number(),
      apply: ({ items }, n) => items.put(keyOf(0), { owner: 7, extra: String(n).padEnd(1_000_000) }),
    },
  },
  views: {
    ofOwner: (id: number) => ({ items: { index: "byOwner", prefix: [id] } }),
    any: (selection: Selection) => selection,
  },
});

async function start() {
  const cluster = await testCluster({ machine, logger: SILENT });
  onTestFinished(() => cluster.close());
  const leader = await cluster.leader();
  const follower = cluster.node((leader.id % 3n) + 1n);
  const isolate = () =>
    cluster.partition(
      [follower.id],
      cluster.nodes.map(({ id }) => id).filter((id) => id !== follower.id),
    );
  return { cluster, leader, follower, isolate, write: (...writes: Write[]) => leader.commands.write(writes) };
}

async function nextOf<T>(steps: AsyncIterator<T>): Promise<T> {
  const step = await steps.next();
  if (step.done === true) throw new Error("the loop has ended");
  return step.value;
}

const byKey = (rows: Iterable<readonly [unknown, unknown]> = []) =>
  Object.fromEntries(Array.from(rows, ([key, value]) => [String(key), value]));
const row = (n: number, value: Item | undefined, previous?: Item) => ({
  table: "items",
  key: keyOf(n),
  deleted: value === undefined,
  value,
  previous,
});

describe("under random writes", () => {
  const SELECTIONS: readonly [
    seed: number,
    NonNullable<Selection["items"]>,
    (n: number, item: Item) => boolean,
  ][] = [
    [1, {}, () => true],
    [2, { prefix: ["a"], start: ["a", 10] }, (n) => n % 2 === 0 && n >= 10],
    [3, { key: ["a", 2] }, (n) => n === 2],
    [4, { index: "byOwner", prefix: [1] }, (_, { owner }) => owner === 1],
    [5, { index: "byOwner", start: [0], end: [2] }, (_, { owner = 9 }) => owner < 2],
    // These positions are longer than the keys of an index.
    [6, { index: "byText", start: ["5".padStart(1_000)] }, (_, { text = "" }) => text.trim() >= "5"],
  ];

  test.each(SELECTIONS)(
    "seed %i: the stream, the copy and a slow loop have the selected rows of a state",
    async (seed, items, isSelected) => {
      const random = new Random(seed);
      const { follower, write } = await start();
      const selected = new Map<string, unknown>();
      const states: { index: bigint; rows: object }[] = [];
      const writeSome = async (count: number): Promise<void> => {
        const writes = Array.from(
          { length: count },
          (): Write => [
            random.int(0, 60),
            random.chance(0.2)
              ? undefined
              : {
                  owner: [0, 1, 1, 2][random.int(0, 5)],
                  text: String(random.int(0, 9)).padStart(1_000),
                  extra: "x".repeat(8_000),
                },
          ],
        );
        const index = await write(...writes);
        for (const [n, item] of writes) {
          if (item !== undefined && isSelected(n, item)) selected.set(String(keyOf(n)), item);
          else selected.delete(String(keyOf(n)));
        }
        states.push({ index, rows: { ...byKey(selected), index: Number(index) } });
      };
      const stateAt = (at: bigint) => states.findLast(({ index }) => index <= at)?.rows;
      const apply = (copy: Map<string, unknown>, rows: ViewUpdate["rows"]): void => {
        for (const { key, value, deleted } of rows) {
          if (deleted) copy.delete(String(key));
          else copy.set(String(key), value);
        }
      };
      await writeSome(60);
      const view = await follower.views.any({ items, totals: {} });
      const [loop, updates] = [
        view[Symbol.asyncIterator](),
        follower.views.any.updates({ items, totals: {} }),
      ];
      const [looped, streamed] = [new Map<string, unknown>(), new Map<string, unknown>()];
      for (let completed = 0; completed < 8;) {
        await writeSome(random.pick([1, 2, 3, 12]));
        await view.sync();
        expect({ ...byKey(view.tables.items), ...byKey(view.tables.totals) }).toEqual(states.at(-1)?.rows);
        const update = await nextOf(updates);
        apply(streamed, update.rows);
        if (!update.isComplete) continue;
        completed += 1;
        expect(byKey(streamed)).toEqual(stateAt(update.index));
        const { rows, index } = await nextOf(loop);
        expect(rows.map(({ previous }) => previous)).toEqual(rows.map(({ key }) => looped.get(String(key))));
        apply(looped, rows);
        expect(byKey(looped)).toEqual(stateAt(index));
      }
    },
  );
});

describe("a loop", () => {
  test("begins with an empty step if no row is selected, and never hears of other rows", async () => {
    const { follower, write } = await start();
    const view = await follower.views.ofOwner(7);
    const [loop, updates] = [view[Symbol.asyncIterator](), follower.views.ofOwner.updates(7)];
    expect([(await nextOf(loop)).rows, await nextOf(updates)]).toMatchObject([
      [],
      { reset: true, rows: [], isComplete: true },
    ]);
    const steps = Promise.all([nextOf(loop), nextOf(updates)]);
    for (const each of [[1, { owner: 8 }], [1], [2, { owner: 7 }]] satisfies Write[]) await write(each);
    await view.sync();
    expect((await steps).map(({ rows }) => rows)).toEqual([[row(2, { owner: 7 })], [row(2, { owner: 7 })]]);
  });

  test("that is slow gets only the net difference", async () => {
    const { follower, write } = await start();
    await write([1, { owner: 7 }], [2, { owner: 7 }]);
    const view = await follower.views.ofOwner(7);
    const loop = view[Symbol.asyncIterator]();
    await loop.next();
    await write([1], [2, { owner: 7, text: "new" }], [3, { owner: 7 }]);
    await view.sync();
    await write([1, { owner: 7 }], [2, { owner: 8 }], [3]);
    await view.sync();
    expect((await nextOf(loop)).rows).toEqual([row(2, undefined, { owner: 7 })]);
  });

  test.each(["return", "close", "abort"] as const)(
    "that waits is ended by %s, without an error",
    async (way) => {
      const { follower } = await start();
      const controller = new AbortController();
      const view = await follower.views.ofOwner(7, { signal: controller.signal });
      const loop = view[Symbol.asyncIterator]();
      await loop.next();
      const waiting = loop.next();
      await { return: () => loop.return?.(), close: () => view.close(), abort: () => controller.abort() }[
        way
      ]();
      expect([(await waiting).done, view.isConnected, view.tables.items.size]).toEqual([
        true,
        way === "return",
        0,
      ]);
      expect(follower.machine.isWatched).toBe(way === "return");
    },
  );
});

test("a copy has the exact values, and they cannot be changed", async () => {
  const { follower, write } = await start();
  const item = {
    owner: 7,
    extra: { list: [2n ** 63n, "\ud800\n"], at: new Date(5), bytes: Buffer.from("a"), set: new Set([1]) },
  };
  await write([0, item]);
  const { items } = (await follower.views.ofOwner(7)).tables;
  expect([items.get(["a", -0]), items.has(Object(["a", "0"])), items.has(Object(["a", 0n]))]).toEqual([
    item,
    false,
    false,
  ]);
  expect(() => Object(items.get(["a", 0])).extra.list.pop()).toThrow(TypeError);
});

test("the view of a cut-off node disconnects within 10 seconds, and later yields what it has missed", async () => {
  const { cluster, follower, isolate, write } = await start();
  await write([1, { owner: 7 }], [2, { owner: 7 }]);
  const view = await follower.views.ofOwner(7);
  const [loop, updates, { items }] = [
    view[Symbol.asyncIterator](),
    follower.views.ofOwner.updates(7),
    view.tables,
  ];
  await Promise.all([loop.next(), updates.next()]);
  isolate();
  const cutAt = cluster.now;
  await write([1], [3, { owner: 7 }]);
  await cluster.until(() => !view.isConnected);
  expect([cluster.now - cutAt < 10_000, items.has(keyOf(1))]).toEqual([true, true]);
  await expect(updates.next()).rejects.toMatchObject({ code: "readDropped" });
  await expect(view.sync({ deadlineMs: 8_000 })).rejects.toMatchObject({ code: "deadlineExceeded" });
  cluster.heal();
  await view.sync();
  expect((await nextOf(loop)).rows).toEqual([row(1, undefined, { owner: 7 }), row(3, { owner: 7 })]);
  expect([view.isConnected, items.has(keyOf(1))]).toEqual([true, false]);
});

test("an opening without a deadline outlasts the longest deadline of a query", async () => {
  const { cluster, follower, isolate } = await start();
  isolate();
  const opening = follower.views.ofOwner(7, { deadlineMs: Number.POSITIVE_INFINITY });
  const healAt = cluster.now + 70_000;
  while (cluster.now < healAt) await cluster.tick(10);
  cluster.heal();
  expect((await opening).isConnected).toBe(true);
});

test("an election does not interrupt the stream of a follower", async () => {
  const { cluster, leader, follower } = await start();
  const updates = follower.views.ofOwner.updates(7);
  await updates.next();
  cluster.crash(leader.id);
  await cluster.tick(150);
  await follower.commands.write([[1, { owner: 7 }]]);
  expect(await cluster.run(nextOf(updates))).toMatchObject({ reset: false, rows: [{ key: keyOf(1) }] });
});

test("a stream has one deletion for a row that has come and gone since its last update", async () => {
  const { leader, write } = await start();
  const updates = leader.views.ofOwner.updates(7);
  await updates.next();
  for (const owner of [7, 8, 7, 8, 9]) await write([1, { owner }]);
  expect((await nextOf(updates)).rows).toMatchObject([{ key: keyOf(1), deleted: true }]);
});

test("a stream gets changes that lie between many of another view", async () => {
  const { leader, write } = await start();
  const [rare, busy] = [leader.views.ofOwner.updates(7), leader.views.ofOwner.updates(8)];
  await Promise.all([rare.next(), busy.next()]);
  for (const round of [0, 100, 200])
    await write(...Array.from({ length: 40 }, (_, n): Write => [round + n, { owner: n === 20 ? 7 : 8 }]));
  expect((await nextOf(rare)).rows.map(({ key }) => key)).toEqual([20, 120, 220].map(keyOf));
  expect((await nextOf(busy)).rows).toHaveLength(117);
});

test("a snapshot makes a stream load again", async () => {
  const { cluster, leader, follower, isolate, write } = await start();
  await write([1, { owner: 7 }]);
  const updates = follower.views.ofOwner.updates(7);
  await updates.next();
  isolate();
  await write([1], [2, { owner: 7 }]);
  await cluster.run(leader.raft.takeSnapshot());
  await cluster.run(leader.raft.compact());
  cluster.heal();
  expect(await cluster.run(nextOf(updates))).toMatchObject({
    reset: true,
    rows: [{ key: keyOf(2) }],
    isComplete: true,
  });
});

test("a stalled reader loads again beyond its limit, while another one keeps following", async () => {
  const cluster = await testCluster({ machine, size: 1, logger: SILENT });
  onTestFinished(() => cluster.close());
  const { views, commands } = await cluster.leader();
  const [stalled, reading] = [views.ofOwner.updates(7), views.ofOwner.updates(7)];
  await Promise.all([stalled.next(), reading.next()]);
  for (let n = 0; n < 70; n += 1) {
    await commands.inflate(n);
    expect((await nextOf(reading)).reset).toBe(false);
  }
  const { reset, rows } = await nextOf(stalled);
  expect([reset, rows.map(({ value }) => Number(value?.extra))]).toEqual([true, [69]]);
});

test("a thousand overlapping selections share the changes of a batch, and none loads again", async () => {
  const { cluster, leader, write } = await start();
  const streams = Array.from({ length: 1_000 }, (_, n) =>
    leader.views.any.updates({ items: { prefix: [keyOf(n)[0]], start: keyOf(n) } }),
  );
  await cluster.run(Promise.all(streams.map(nextOf)));
  await write(...Array.from({ length: 2_000 }, (_, n): Write => [1_000 + n, {}]));
  expect(leader.machine.views?.backlogBytes).toBeLessThan(2 ** 20);
  const updates = await cluster.run(Promise.all(streams.map(nextOf)));
  expect(updates.filter(({ reset, rows }) => reset || rows.length === 0)).toEqual([]);
});

test("a replica refuses further views until one is closed", async () => {
  const { cluster, leader } = await start();
  const streams = Array.from({ length: 10_000 }, (_, id) => leader.views.ofOwner.updates(id));
  for (let at = 0; at < streams.length; at += 1_000)
    await cluster.run(Promise.all(streams.slice(at, at + 1_000).map(nextOf)));
  await expect(leader.views.ofOwner(7)).rejects.toMatchObject({ code: "inboxFull" });
  await streams[0]?.return?.();
  expect((await leader.views.ofOwner(7)).isConnected).toBe(true);
});

test.each(["tooLarge", "nodeStopped"])(
  "after the final error %s, the loop and the tables throw",
  async (code) => {
    const { cluster, follower, write } = await start();
    const view = await follower.views.ofOwner(7, { maxBytes: 1_000 });
    const [loop, { items }] = [view[Symbol.asyncIterator](), view.tables];
    await loop.next();
    if (code === "nodeStopped") cluster.crash(follower.id);
    else await write([1, { owner: 7, extra: "x".repeat(1_000) }]);
    await expect(cluster.run(loop.next())).rejects.toMatchObject({ code });
    for (const read of [() => view.tables, () => items.size])
      expect(read).toThrow(expect.objectContaining({ code }));
  },
);

test("a doubtful selection or option is refused", async () => {
  const { leader } = await start();
  const cases: readonly [selection: unknown, problem: string, options?: object][] = [
    [{ items: { prefix: undefined } }, "items.prefix is or contains undefined"],
    [{ items: { prefix: new Array(1) } }, "items.prefix is or contains undefined"],
    [{ items: { index: undefined } }, "items.index is or contains undefined"],
    [{ items: { key: undefined } }, "items.key is or contains undefined"],
    [{ items: { end: null } }, "contains null"],
    [{ items: { start: ["a", 1] } }, "several values in its start but no prefix"],
    [{ items: { end: ["a", 1] } }, "several values in its end but no prefix"],
    [{ items: undefined }, "items must be an object"],
    [{ items: ["a"] }, "items must be an object"],
    [{ items: new Map([["prefix", ["a"]]]) }, "items must be an object"],
    [{ items: { limit: 1 } }, "items.limit is not an option"],
    [{ items: { index: "byOwner", key: [1] } }, "takes no other option"],
    [{ items: { index: "toString" } }, "has no index"],
    [{ items: { index: "byOwner", prefix: 7 } }, "must be an array"],
    [{ other: {} }, "declares no table"],
    [undefined, "the result must be an object"],
    [Promise.resolve({}), "cannot await or reject"],
    [reject("no", "no"), "cannot await or reject"],
    [{}, "a view has no option", { after: 1n }],
    [{}, "maxBytes must be a number", { maxBytes: Number.NaN }],
  ];
  for (const [selection, problem, options] of cases)
    await expect(leader.views.any(selection as Selection, options)).rejects.toMatchObject({
      code: "invalidArgument",
      message: expect.stringContaining(problem),
    });
});

test("only the types of a machine with views mention them", () => {
  const plain = defineDatabase({ tables, commands: {} });
  type Members = keyof EmbeddedReplica<typeof plain> | keyof RemoteDatabase<typeof plain> | keyof Replica;
  expectTypeOf<Extract<Members, "views">>().toBeNever();
  expectTypeOf<Extract<RemoteCall<typeof plain> | RemoteCall, { kind: "view" }>>().toBeNever();
  expectTypeOf<Extract<RemoteCall<typeof machine>, { kind: "view" }>["name"]>().toEqualTypeOf<
    "ofOwner" | "any"
  >();
  expectTypeOf<RemoteDatabase<typeof machine>["views"]["ofOwner"]>().parameter(0).toBeNumber();
  const viewed = defineDatabase({ tables, commands: {}, views: { all: () => ({ items: {} }) } });
  expectTypeOf<EmbeddedReplica<typeof viewed>>().toExtend<Replica<typeof plain>>();
});
