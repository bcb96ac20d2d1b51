// Which stores of AsyncLocalStorage the user's code sees.

import { AsyncLocalStorage } from "node:async_hooks";
import { expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { defineDatabase, defineDurableMachine, table } from "../../src/database/index.js";
import { testCluster } from "../../src/testing.js";

const NAMES = ["ada", "bob", "cy"];

function tenants() {
  const tenant = new AsyncLocalStorage<string>();
  onTestFinished(() => tenant.disable());
  return {
    tenant,
    current: () => tenant.getStore() ?? "nobody",
    asEach: <T>(call: () => Promise<T>) => Promise.all(NAMES.map((name) => tenant.run(name, call))),
  };
}

// The clusters start within a store, which the timers of their nodes inherit.

test("schemas and handlers see the store of their caller on the leader, and none from a follower", async () => {
  const { tenant, current, asEach } = tenants();
  const later = async (): Promise<string> => Promise.resolve().then(current);
  const machine = defineDatabase({
    tables: {},
    commands: {
      now: { input: z.null().transform(current), apply: (_, parsed) => [parsed, current()] },
      later: { input: z.null().transform(later), apply: (_, parsed) => [parsed, current()] },
      enter: { apply: () => tenant.enterWith("entered") },
    },
    queries: { current },
  });
  await tenant.run("starter", async () => {
    await using cluster = await testCluster({ machine });
    const leader = await cluster.leader();
    for (const { id, commands, queries } of cluster.nodes) {
      const expected = NAMES.map((name) => (id === leader.id ? [name, name] : ["nobody", "nobody"]));
      await commands.enter();
      expect(await asEach(() => commands.now(null))).toEqual(expected);
      expect(await asEach(() => commands.later(null))).toEqual(expected);
      expect(await asEach(() => commands.now(null, { idempotencyKey: `${id}${current()}` }))).toEqual(
        expected,
      );
      expect(await asEach(() => queries.current())).toEqual(NAMES);
    }
  });
});

test("migrations, backfills and the handlers of replicated commands see no store", async () => {
  const { tenant, current, asEach } = tenants();
  const seen = new Set<string>();
  const tables = { rows: table<number, number>() };
  const previous = defineDurableMachine({
    tables,
    commands: {
      add: {
        apply({ rows }) {
          seen.add(`handler: ${current()}`);
          rows.put(1, 1);
        },
      },
    },
  });
  const machine = defineDatabase({
    previous,
    tables,
    commands: { add: { apply() {} } },
    migrate: () => void seen.add(`migration: ${current()}`),
    backfills: { visit: { table: "rows", apply: () => void seen.add(`backfill: ${current()}`) } },
  });
  await tenant.run("starter", async () => {
    await using cluster = await testCluster({ machine, upgradeFrom: previous, size: 1 });
    await asEach(() => cluster.node(1).commands.add());
    await (await cluster.upgrade(1)).waitForBackfill("visit");
  });
  expect([...seen]).toEqual(["handler: nobody", "migration: nobody", "backfill: nobody"]);
});

test("a task on the leader sees the store in which it was registered", async () => {
  const { tenant, current } = tenants();
  await tenant.run("starter", async () => {
    await using cluster = await testCluster({ machine: defineDatabase({ tables: {}, commands: {} }) });
    const leader = await cluster.leader();
    const next = cluster.node((leader.id % 3n) + 1n);
    const seen = new Promise((resolve) =>
      tenant.run("ada", () => next.whileLeader(() => resolve(current()))),
    );
    await cluster.run(leader.raft.transferLeadership(next.id));
    expect(await cluster.run(seen)).toBe("ada");
  });
});

test("an empty context lacks the store in which the library was imported", async () => {
  const { tenant, current } = tenants();
  vi.resetModules();
  const { emptyContext } = await tenant.run("importer", () => import("../../src/util/async-context.js"));
  expect(emptyContext().runInAsyncScope(current)).toBe("nobody");
});
