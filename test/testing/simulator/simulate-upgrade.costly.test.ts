// Simulates rolling upgrades between correct releases, and between releases with a planted mistake.

import { expect, test } from "vitest";
import { z } from "zod";
import { defineDurableMachine, defineMachine, type Machine, table } from "../../../src/database/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { simulate } from "../../../src/testing.js";
import {
  broken,
  durableFromTheStart,
  first,
  inCents,
  inMemory,
  inTables,
  rescaled,
  transforming,
  withTables,
} from "../../database/command-machines/migration/releases.js";

function upgrade(upgradeFrom: Machine, machine: Machine) {
  return simulate({
    machine,
    upgradeFrom,
    logger: SILENT,
    seeds: 1,
    steps: 10,
    workload: ({ node, random }) =>
      random.pick(
        Object.entries(node.commands).map(
          ([name, send]) =>
            () =>
              send(
                name === "deposit"
                  ? { name: random.pick(["ada", "bob"]), amount: random.int(1, 10) }
                  : undefined,
              ),
        ),
      )(),
  });
}

const counter = {
  initial: { count: 0 },
  commands: { add: { apply: (state: { count: number }) => ++state.count } },
};
const counting = defineMachine(counter);

const amounts = z.object({ amount: z.number() });

/** From version 2 on, it also understands cents. */
function summing(input: z.ZodType<{ amount?: number; cents?: number }>, version = 1) {
  return defineMachine({
    version,
    initial: { total: 0 },
    commands: {
      deposit: {
        input,
        apply: (state, { amount, cents }) =>
          (state.total += version > 1 ? (amount ?? Number(cents) / 100) : Number(amount)),
      },
    },
  });
}

test.each<[string, Machine, Machine]>([
  ["a handler that checks the version", first, inMemory((amount, version) => amount * version, 2)],
  [
    "a new field and a new initial value",
    counting,
    defineMachine({ ...counter, initial: { count: 7, more: [] } }),
  ],
  ["a migration in memory", first, inCents()],
  ["a schema that transforms", first, transforming()],
  ["two migrations at once", first, rescaled()],
])("an upgrade with %s passes", async (_, previous, next) => {
  expect((await upgrade(previous, next)).commands).toBeGreaterThan(10);
});

test.each<[string, Machine, Machine, string, RegExp]>([
  [
    "a changed handler",
    first,
    inMemory((amount) => (amount === 7 ? 8 : amount)),
    "upgrade",
    /command deposit\(.*amount: 7.*\n.*\n.*state.balances.get/,
  ],
  [
    "a handler that ignores the version",
    first,
    inMemory((amount) => amount * 2, 2),
    "upgrade",
    /context.version/,
  ],
  [
    "a schema that transforms without a migration",
    summing(amounts),
    summing(
      amounts.transform(({ amount }) => ({ cents: amount * 100 })),
      2,
    ),
    "upgrade",
    /NaN/,
  ],
  [
    "a dropped table",
    withTables("fees", "balances"),
    defineDurableMachine({
      tables: { balances: table() },
      commands: { deposit: { input: z.any(), apply() {} } },
    }),
    "upgrade",
    /state.fees/,
  ],
  ["a changed durable handler", durableFromTheStart(1), durableFromTheStart(2), "upgrade", /command deposit/],
  [
    "a command without `since`",
    counting,
    defineMachine({ ...counter, commands: { ...counter.commands, more: { apply() {} } } }),
    // A leader with the earlier release refuses the command.
    "upgrade|workload",
    /`since`/,
  ],
  [
    "a snapshot that cannot be rolled back",
    counting,
    defineMachine({
      ...counter,
      snapshot: ({ count }): { count?: number; n?: number } => ({ n: count }),
      restore: ({ count, n }) => ({ count: count ?? n ?? 0 }),
    }),
    "upgrade",
    /loses part/,
  ],
  ["a migration that throws", first, inTables(broken), "upgrade", /version 2 failed: no exchange rate/],
  [
    "a random migration",
    first,
    inTables(() => Math.random()),
    "nondeterminism",
    /the migration to version 2/,
  ],
])("an upgrade with %s fails", async (_, previous, next, kind, message) => {
  await expect(upgrade(previous, next)).rejects.toMatchObject({
    kind: expect.stringMatching(kind),
    message: expect.stringMatching(message),
  });
});
