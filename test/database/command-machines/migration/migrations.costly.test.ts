// Migrates the state of a machine: on a test cluster, and slice by slice on a real file.

import { createHash } from "node:crypto";
import { cpSync, readdirSync, readFileSync, statSync } from "node:fs";
import { basename, join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, expectTypeOf, onTestFinished, test } from "vitest";
import {
  defineDurableMachine,
  defineMachine,
  type Machine,
  openMachine,
  type TypedStateMachine,
  table,
} from "../../../../src/database/index.js";
import { encodeEnableVersion, encodeMigration } from "../../../../src/database/ledger/entry-format.js";
import { encodeValue } from "../../../../src/database/protocol/values/plain-data.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { isClaim } from "../../../../src/raft/storage/folder-lock.js";
import { type TestCluster, type TestReplica, testCluster } from "../../../../src/testing.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { applyEntry, copyState, standalone } from "../../support.js";
import {
  asDatabase,
  broken,
  durableFromTheStart,
  first,
  inCents,
  inMemory,
  inTables,
  rescaled,
  transforming,
} from "./releases.js";

const deposit = { name: "ada", amount: 5 };

async function upgradeAll(cluster: Pick<TestCluster<unknown>, "upgrade" | "leader">): Promise<void> {
  for (const id of [1, 2, 3]) await cluster.upgrade(id);
  await cluster.leader();
}

function versions({ nodes }: { readonly nodes: readonly Pick<TestReplica, "machine">[] }): unknown[] {
  return nodes.map(({ machine }) => machine.commandFormats?.allowed ?? 1);
}

test.each([
  ["memory", inCents()],
  ["tables", inTables()],
  ["a schema that transforms", transforming()],
  ["tables across a skipped release", rescaled()],
])(
  "a migration to %s waits for every member, and keeps idempotency keys and the change feed",
  async (_, machine) => {
    await using cluster = await testCluster({ machine, upgradeFrom: first });
    await cluster.node(1).commands.deposit(deposit, { idempotencyKey: "once" });
    await cluster.upgrade(1);
    await (await cluster.upgrade(2)).commands.deposit(deposit);
    await cluster.node(2).compact();
    await cluster.tick(30);
    expect([await cluster.node(1).queries.balance("ada"), versions(cluster)]).toEqual([10, [1, 1, 1]]);

    await cluster.upgrade(3);
    await cluster.until(() => versions(cluster).every((version) => version === machine.version));
    await cluster.node(3).commands.deposit(deposit, { idempotencyKey: "once" });
    await cluster.node(3).compact();
    for (const id of [1, 2, 3]) {
      const node = await cluster.restart(id);
      expect(await node.queries.balance("ada")).toBe(10);
      expect((await node.changes({ after: 1n }).next()).value).toMatchObject({ input: deposit });
    }
    await expect(cluster.downgrade(1).then(() => cluster.tick(30))).rejects.toThrow(
      `version ${machine.version} or later`,
    );
  },
);

test("commands and queries that only the new release has wait for the migration", async () => {
  await using cluster = await testCluster({ machine: inTables(), upgradeFrom: first });
  await expect(cluster.node(1).commands.ping()).rejects.toThrow("earlier release");
  const { commands, queries } = await cluster.upgrade(1);
  await expect(queries.scale()).rejects.toThrow("query scale needs version 2");
  await cluster.upgrade(2);
  await cluster.upgrade(3);
  expect(await Promise.all([commands.ping(), queries.scale()])).toEqual(["pong", 100]);
});

test("an input that only the new schema accepts waits for the migration", async () => {
  const { commands, queries, stateMachine } = await standalone(transforming());
  await expect(commands.deposit({ name: "ada" })).rejects.toThrow("needs version 2");
  await enable(stateMachine);
  await commands.deposit({ name: "ada" });
  expect(await queries.balance("ada")).toBe(1);
});

test("a node that has not migrated yet sends its command again for the new handler", async () => {
  const [leader, lagging] = [await standalone(transforming()), await standalone(transforming())];
  await enable(leader.stateMachine);
  lagging.world.write = leader.world.apply;
  await lagging.commands.deposit(deposit);
  expect(await leader.queries.balance("ada")).toBe(5);
});

test("a migration waits for members whose commands do not name their definition", async () => {
  const { stateMachine } = await standalone(transforming(), { format: 2 });
  await expect(enable(stateMachine, 2)).rejects.toThrow("earlier version of raft-node");
  expect(stateMachine.ledger.format).toBe(2);
});

test("a new cluster migrates the first initial state, and its first command does not undo that", async () => {
  await using cluster = await testCluster({ machine: inCents() });
  const leader = await cluster.leader();
  await leader.commands.deposit(deposit);
  expect(leader.state).toEqual({ cents: new Map([["ada", 500]]), bank: "first", currency: "EUR" });
});

test("a second migration receives the state of the release before it", async () => {
  const machine = defineMachine({
    previous: inCents(),
    initial: { currencies: [""] },
    drops: ["bank"],
    migrate(state, old) {
      expectTypeOf(old.cents).toEqualTypeOf<ReadonlyMap<string, number>>();
      state.currencies = [old.currency];
    },
    commands: {},
  });
  await using cluster = await testCluster({ machine });
  expect(cluster.node(1).state).toEqual({ currencies: ["EUR"] });
});

test("a replayed migration uses the initial values of its first run", async () => {
  await using cluster = await testCluster({ machine: inCents("USD"), upgradeFrom: inCents("EUR") });
  const node = await cluster.upgrade(1);
  await node.queries.balance("ada");
  expect(node.state).toMatchObject({ currency: "EUR" });
});

test("after a migration has thrown, the cluster keeps serving and can be rolled back", async () => {
  await using cluster = await testCluster({ machine: inTables(broken), upgradeFrom: first, logger: SILENT });
  await cluster.node(1).commands.deposit(deposit);
  await upgradeAll(cluster);
  await expect((await cluster.leader()).commands.ping()).rejects.toThrow(
    "version 2 failed: no exchange rate",
  );
  await cluster.node(2).commands.deposit(deposit);
  for (const id of [1, 2, 3]) expect(await (await cluster.downgrade(id)).queries.balance("ada")).toBe(10);
});

test.each([
  ["Map", first],
  ["table", durableFromTheStart(1)],
])("a migration that has not read a %s with data fails, unless it drops it", async (_, previous: Machine) => {
  for (const drops of [[], ["balances"]]) {
    const commands = { added: { apply: () => "pong" } };
    const machine = defineDurableMachine({ previous, tables: {}, migrate() {}, drops, commands });
    await using cluster = await testCluster({ machine, upgradeFrom: previous, size: 1, logger: SILENT });
    await Object(cluster.node(1).commands).deposit(deposit);
    const added = (await cluster.upgrade(1)).commands.added();
    if (drops.length > 0) expect(await added).toBe("pong");
    else {
      await expect(added).rejects.toThrow("migrate has not read balances, whose data would be lost");
      expect(await Object((await cluster.downgrade(1)).queries).balance("ada")).toBe(5);
    }
  }
});

test("a migration that throws only on a follower stops that node, and names the likely causes", async () => {
  let failingRuns = 0;
  const machine = inTables((balance) => {
    if (failingRuns-- > 0) throw new Error("too deep");
    return balance * 100;
  });
  await using cluster = await testCluster({ machine, upgradeFrom: first, logger: SILENT });
  await cluster.node(1).commands.deposit(deposit);
  const follower = cluster.nodes.find(({ raft }) => !raft.isLeader)?.id ?? 0;
  await upgradeAll(cluster);
  cluster.partition([follower]);
  await cluster.until(() => versions(cluster).filter((version) => version === 2).length === 2);
  failingRuns = 1;
  cluster.heal();
  await expect(cluster.tick(100)).rejects.toThrow(/too deep. It succeeded on the leader/);
});

test.each(["restart", "downgrade"] as const)(
  "the %s of any node during the leader's run loses no command",
  async (fault) => {
    for (const isLeader of [true, false]) {
      let runs = 0;
      const machine = inTables((balance) => {
        runs += 1;
        return balance * 100;
      });
      await using cluster = await testCluster({ machine, upgradeFrom: first });
      await cluster.node(1).commands.deposit(deposit);
      await upgradeAll(cluster);
      await cluster.until(() => runs > 0);
      const node = await cluster[fault](
        cluster.nodes.find(({ raft }) => raft.isLeader === isLeader)?.id ?? 0,
      );
      await node.commands.deposit(deposit);
      await cluster.tick(30);
      expect([await node.queries.balance("ada"), versions(cluster)]).toEqual([
        10,
        Array(3).fill(fault === "restart" ? 2 : 1),
      ]);
    }
  },
);

test("a command whose deadline passes during the leader's run reports the migration, not a missing leader", async () => {
  let runs = 0;
  const machine = inTables((balance) => {
    runs += 1;
    return balance * 100;
  });
  await using cluster = await testCluster({ machine, upgradeFrom: first, tickIntervalMs: 1_000 });
  await cluster.node(1).commands.deposit(deposit);
  await upgradeAll(cluster);
  await cluster.until(() => runs > 0);
  for (const { id, commands } of cluster.nodes) {
    await expect(commands.deposit(deposit, { deadlineMs: 400 }), `node ${id}`).rejects.toMatchObject({
      code: "proposalDropped",
      outcome: "notApplied",
      message: expect.stringContaining("being migrated"),
    });
  }
});

test("raw bytes can neither start nor bypass a migration", async () => {
  const { stateMachine } = await standalone(inTables());
  const forged = encodeMigration({ kind: "migration", version: 2, lastCommandIndex: 0n, initial: "" });
  expect(() => stateMachine.checkProposal(forged)).toThrow("only the leader");
  expect(() => stateMachine.checkProposal(encodeEnableVersion(2))).toThrow("does not support");
});

test("a migration entry that follows a command which the leader had not seen has no effect", async () => {
  const { stateMachine, commands, queries } = await standalone(inTables(broken));
  await commands.deposit(deposit);
  await applyEntry(
    stateMachine,
    encodeMigration({ kind: "migration", version: 2, lastCommandIndex: 0n, initial: "" }),
  );
  expect([await queries.balance("ada"), stateMachine.appliedIndex]).toEqual([5, 2n]);
});

test.each<[string, Machine]>([
  ["a migration", inCents()],
  ["a database", asDatabase(first)],
])("a node refuses %s whose previous lacks the enabled version", async (_, machine) => {
  await using cluster = await testCluster({ machine, upgradeFrom: inMemory(undefined, 2), logger: SILENT });
  await cluster.tick(5);
  await expect(cluster.upgrade(1).then(() => cluster.tick(30))).rejects.toThrow("last deployed release");
});

test("a state does not become a database while a member runs a later version of previous", async () => {
  const stateMachine = await openMachine(asDatabase(durableFromTheStart()));
  const propose = (data: Uint8Array) => applyEntry(stateMachine, data);
  const enabling = stateMachine.commandFormats?.enable?.(2, { propose, isStillSupported: async () => true });
  await expect(enabling).rejects.toMatchObject({ code: "proposalDropped" });
  expect(stateMachine.ledger.isDatabase).toBe(false);
});

async function enable(stateMachine: TypedStateMachine, typedMachineFormat?: number): Promise<void> {
  const propose = (data: Uint8Array) => applyEntry(stateMachine, data);
  await stateMachine.commandFormats?.enable?.(stateMachine.machine.version, {
    propose,
    isStillSupported: async () => true,
    typedMachineFormat,
  });
}

function balanceOf(stateMachine: TypedStateMachine, name: string): unknown {
  return stateMachine.runQuery((state) => stateMachine.definition.queries.get("balance")?.(state, name));
}

test.each<[string, Machine]>([
  ["memory", inCents()],
  ["tables", inTables()],
])("a feed yields the same changes at every moment of a migration to %s", async (_, machine) => {
  const old = await standalone(first);
  for (let count = 0; count < 3; count += 1) await old.commands.deposit(deposit);
  const { stateMachine, changes } = await standalone(machine, { dir: temporaryFolder() });
  for (const data of old.log) await applyEntry(stateMachine, data);
  let isMigrated = false;
  const migration = enable(stateMachine).finally(() => {
    isMigrated = true;
  });
  const counts = new Set<number>();
  for (; !isMigrated; await nextTurn()) {
    let count = 0;
    for await (const _ of changes({ after: 0n, until: 3n })) count += 1;
    counts.add(count);
  }
  await migration;
  expect([...counts]).toEqual([3]);
});

test("entries that were written for the old state do not harm the new one", async () => {
  const old = await standalone(first);
  const setup = old.stateMachine.setupEntry(2, true);
  await old.commands.retired();
  const { stateMachine } = await standalone(inCents());
  await enable(stateMachine);
  for (const data of [setup, ...old.log]) await applyEntry(stateMachine, data);
  expect(Object.keys(stateMachine.state)).toEqual(["cents", "bank", "currency"]);
});

const migrate = (): void => {};
const drops = ["balances"];
const durable = durableFromTheStart();
const withFieldAgain = defineMachine({
  previous: first,
  migrate,
  initial: { balances: new Map() },
  commands: {},
  queries: { balance: ({ balances }, name: string) => balances.get(name) ?? 0 },
});

test.each<[string, Machine, Machine, Machine]>([
  [
    "field",
    first,
    defineMachine({ previous: first, migrate, drops, initial: {}, commands: {} }),
    withFieldAgain,
  ],
  [
    "table",
    durable,
    defineDurableMachine({ previous: durable, migrate, drops, tables: { fees: table() }, commands: {} }),
    defineDurableMachine({
      previous: durable,
      migrate,
      tables: { fees: table(), balances: table() },
      commands: {},
      queries: { balance: ({ balances }, name: string) => balances.get(name) ?? 0 },
    }),
  ],
])(
  "a %s that a migration has dropped is empty in a release that adds it again",
  async (_, oldest, dropping, adding) => {
    const [old, leader, replaying] = [
      await standalone(oldest),
      await standalone(dropping),
      await standalone(adding),
    ];
    await old.commands["deposit"]?.(deposit);
    for (const data of old.log) await leader.world.apply(data);
    await leader.stateMachine.commandFormats?.enable?.(2, {
      propose: leader.world.apply,
      isStillSupported: async () => true,
    });
    await leader.replayInto(replaying.stateMachine);
    expect(balanceOf(replaying.stateMachine, "ada")).toBe(0);
  },
);

test("a migration of format 2 still copies a field that its entry does not name", async () => {
  const [old, { stateMachine }] = [
    await standalone(first, { format: 2 }),
    await standalone(withFieldAgain, { format: 2 }),
  ];
  await old.commands.deposit(deposit);
  await old.replayInto(stateMachine);
  const position = { version: 2, lastCommandIndex: stateMachine.appliedIndex };
  const initial = encodeValue({ names: [] });
  await applyEntry(stateMachine, encodeMigration({ kind: "migration", ...position, initial }));
  expect([stateMachine.definition.version, balanceOf(stateMachine, "ada")]).toEqual([2, 5]);
});

function digestOf(dir: string): string {
  const hash = createHash("sha1");
  for (const name of readdirSync(dir, { recursive: true, encoding: "utf8" })) {
    const path = join(dir, name);
    if (name.endsWith("-lock") || statSync(path, { throwIfNoEntry: false })?.isFile() !== true) continue;
    hash.update(name).update(readFileSync(path));
  }
  return hash.digest("hex");
}

test("between any two slices, readers see a whole state, and a crash leaves one", async () => {
  const old = await standalone(first);
  for (const name of ["ada", "bob"]) await old.commands.deposit({ name, amount: 5 });
  const root = temporaryFolder();
  /** Most slices leave the files as they were. */
  const crashes = new Map<string, string>();
  const seen = new Set<unknown>();
  let [nowMs, stepMs] = [0, 0];
  const soon = (resume: () => void): void => {
    seen.add(balanceOf(stateMachine, "ada")).add(balanceOf(stateMachine, "bob"));
    setImmediate(resume);
    const digest = digestOf(root);
    if (crashes.has(digest)) return;
    const copy = temporaryFolder();
    cpSync(root, copy, { recursive: true, filter: (path) => !isClaim(basename(path)) });
    crashes.set(digest, copy);
  };
  const stateMachine: TypedStateMachine = await openMachine(rescaled(), {
    dir: root,
    clock: { nowMs: () => (nowMs += stepMs), soon },
  });
  await copyState(old.stateMachine, stateMachine);
  stepMs = 10;
  await enable(stateMachine);
  await stateMachine.close();
  expect([...seen]).toEqual([5]);
  expect(crashes.size).toBeGreaterThan(4);

  for (const dir of [...crashes.values(), root]) {
    const restarted = await openMachine(rescaled(), { dir });
    onTestFinished(() => restarted.close());
    expect(readdirSync(dir)).not.toContain("migration");
    if (restarted.appliedIndex === 0n) await copyState(old.stateMachine, restarted);
    await enable(restarted);
    expect([balanceOf(restarted, "bob"), restarted.inMemory, restarted.definition.version]).toEqual([
      5,
      false,
      3,
    ]);
  }
});

test("a replica with tables can go back to a snapshot from before the migration", async () => {
  const old = await standalone(first);
  await old.commands.deposit(deposit);
  const dir = join(temporaryFolder(), "state");
  const { stateMachine } = await standalone(inTables(), { dir });
  await enable(stateMachine);
  await copyState(old.stateMachine, stateMachine);
  expect(balanceOf(stateMachine, "ada")).toBe(5);
  await stateMachine.close();
  expect((await standalone(inTables(), { dir })).stateMachine.inMemory).toBe(true);
});

test.each<[string, { previous?: Machine; version?: number; migrate?: (state: object) => unknown }]>([
  ["previous must be", { migrate() {} }],
  ["migrate must be", { previous: first }],
  ["not async", { previous: first, async migrate() {} }],
  ["back into memory", { previous: inTables(), migrate() {} }],
  ["version must be an integer from 2", { previous: first, migrate() {}, version: 1 }],
  ["return nothing", { previous: first, migrate: () => ({}) }],
  [
    "pattern: an instance of RegExp is not plain data",
    { previous: first, migrate: (state) => void Object.assign(state, { pattern: /x/ }) },
  ],
  [
    "within an hour",
    {
      previous: first,
      *migrate() {
        for (;;) yield;
      },
    },
  ],
])("an invalid migration is refused: %s", async (message, options) => {
  let nowMs = 0;
  const clock = { nowMs: () => (nowMs += 60_000), soon: queueMicrotask };
  const run = async () =>
    enable(
      await openMachine(defineMachine({ initial: {}, commands: {}, ...options }), { clock, logger: SILENT }),
    );
  await expect(run()).rejects.toThrow(message);
});

test.each(["old", "new"])(
  "a mistaken range of the %s tables fails a migration, except in an earlier format",
  async (side) => {
    const tables = { items: table<string, number>() };
    const previous = defineDurableMachine({
      tables,
      commands: { add: { apply: ({ items }) => items.put("a", 1) } },
    });
    const next = defineDurableMachine({
      previous,
      tables,
      migrate: (state, old) => void [...(side === "old" ? old : state).items.range(Object({ prefx: "b" }))],
      commands: {},
    });
    const migrate = async (format: number): Promise<void> => {
      const old = await standalone(previous, { format });
      await old.commands.add();
      const { stateMachine } = await standalone(next);
      await copyState(old.stateMachine, stateMachine);
      await enable(stateMachine);
    };
    await expect(migrate(7)).rejects.toThrow('no option "prefx"');
    await migrate(4);
  },
);
