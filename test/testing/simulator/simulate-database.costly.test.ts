// Simulates databases, whose handlers may be random and may differ between releases.

import { expect, test } from "vitest";
import { z } from "zod";
import {
  type Backfill,
  type DatabaseTransaction,
  defineDatabase,
  defineDurableMachine,
  defineMachine,
  type Machine,
  table,
} from "../../../src/database/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { type SimulateOptions, SimulationFailure, simulate } from "../../../src/testing.js";

const tables = { prices: table<number, { price: number }>() };
const indexed = { prices: tables.prices.index("byPrice", ["price"]) };
const input = z.number();

function setting(price: (item: number) => number) {
  return {
    set: {
      input,
      apply: ({ prices }: DatabaseTransaction<typeof tables>, item: number) =>
        prices.put(item, { price: price(item) }),
    },
  };
}

const commands = setting(() => Date.now() * Math.random());
const random = defineDatabase({ tables, commands });
const backfilling = (apply: Backfill<typeof tables>["apply"]) =>
  defineDatabase({
    tables: indexed,
    commands: setting((item) => item),
    backfills: { round: { table: "prices", apply } },
  });
const fromTables = defineDatabase({
  tables,
  commands,
  previous: defineDurableMachine({
    tables,
    commands: { set: { input, apply: ({ prices }, item) => prices.put(item, { price: 1 }) } },
  }),
});
const fromMemory = defineDatabase({
  tables,
  commands,
  previous: defineMachine({
    initial: { items: new Set<number>() },
    commands: { set: { input, apply: ({ items }, item) => void items.add(item) } },
  }),
  migrate({ prices }, { items }) {
    for (const item of items) prices.put(item, { price: 1 });
  },
});

function run(machine: Machine, options: Partial<SimulateOptions<Machine>> = {}) {
  return simulate({
    machine,
    seeds: 1,
    logger: SILENT,
    steps: 10,
    workload: (context) => context.node.commands["set"]?.(context.random.int(0, 5)),
    ...options,
  });
}

test.each<[string, Machine, Machine | undefined]>([
  ["a random handler", random, undefined],
  [
    "an edited handler, a new index and a backfill",
    backfilling(({ prices }, [item]) => prices.put(item, { price: Math.random() })),
    random,
  ],
  ["a durable machine that moves in", fromTables, fromTables.previous],
  ["a machine in memory that moves in", fromMemory, fromMemory.previous],
  ["a release that deletes a durable previous", random, fromTables],
  ["a release that deletes a previous in memory", random, fromMemory],
])("a database with %s passes", async (_, machine, upgradeFrom) => {
  expect((await run(machine, { upgradeFrom })).commands).toBeGreaterThan(10);
});

const fail = (): never => {
  throw new Error("no price");
};

test.each<[string, Machine, Machine | undefined, string, RegExp]>([
  [
    "a handler that throws",
    defineDatabase({ tables, commands: setting((item) => (item === 3 ? fail() : item)) }),
    undefined,
    "exception",
    /handler threw: no price.*command set\(3\)/s,
  ],
  [
    "a backfill that throws",
    backfilling(fail),
    random,
    "exception",
    /backfill round threw at row 0: no price/,
  ],
  ["no previous for the deployed machine", random, fromTables.previous, "exception", /as `previous`/],
])("a database with %s fails", async (_, machine, upgradeFrom, kind, message) => {
  await expect(run(machine, { upgradeFrom })).rejects.toMatchObject({
    kind,
    message: expect.stringMatching(message),
  });
});

test("an invariant and a comparison may read an index", async () => {
  const machine = defineDatabase({ tables: indexed, commands });
  const failure = simulate({
    machine,
    steps: 10,
    workload: ({ node, step }) => node.commands.set(step),
    compare: ({ prices }) => [...prices.index("byPrice").range()],
    invariant: ({ prices }) => [...prices.index("byPrice").range()].length < 3,
  });
  await expect(failure).rejects.toThrow(/it returned false/);
});

test("a seed repeats the values that handlers get from the clock and from Math.random", async () => {
  const invariant = (state: unknown): void => {
    const rows = [...Object(state).prices.range()];
    if (rows.length === 2) throw new Error(JSON.stringify(rows));
  };
  const failureOf = (): Promise<unknown> => run(random, { invariant }).catch((error: unknown) => error);
  const first = await failureOf();
  expect(first).toBeInstanceOf(SimulationFailure);
  expect(String(await failureOf())).toBe(String(first));
});
