// The time that a query gets.

import { expect, test } from "vitest";
import { defineDatabase, queryTime } from "../../../src/database/index.js";
import { testCluster } from "../../../src/testing.js";
import { standalone } from "../support.js";

const machine = defineDatabase({
  tables: {},
  commands: { now: { apply: (_, __, { now }) => now }, mistaken: { apply: () => queryTime() } },
  queries: { now: () => queryTime() },
});

test("a query's time passes in a test cluster without commands", async () => {
  await using cluster = await testCluster({ machine });
  const before = await cluster.node(1).commands.now();
  await cluster.tick(20);
  const now = await cluster.node(2).queries.now();
  expect(now).toBeGreaterThanOrEqual(before + 2_000);
  expect(now).toBeLessThanOrEqual(await cluster.node(1).commands.now());
});

test.each([
  ["the time of the majority", [900_000, 900_000], 900_000],
  ["its own time if no member responds", [undefined, undefined], 1_000],
])("a node that has sent no command gives a query %s", async (_, clocks, expected) => {
  const { queries, world } = await standalone(machine);
  world.clocks = clocks;
  expect(Math.abs((await queries.now()) - expected)).toBeLessThanOrEqual(1_000);
});

test("a query's time is not before that of the last command", async () => {
  const { commands, queries, world } = await standalone(machine);
  const now = await commands.now();
  world.timeMs -= 500;
  expect(await queries.now()).toBe(now);
});

test("a handler that asks for a query's time is told to use now", async () => {
  const { commands, queries } = await standalone(machine);
  await queries.now();
  await expect(commands.mistaken()).rejects.toThrow("only inside a query");
});
