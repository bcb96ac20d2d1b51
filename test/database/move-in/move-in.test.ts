import { expect, test } from "vitest";
import type { z } from "zod";
import { encodeBeginning } from "../../../src/database/engine/requests/proposals.js";
import { formatWith } from "../../../src/database/formats.js";
import {
  type DatabaseTransaction,
  defineDatabase,
  defineDurableMachine,
  defineMachine,
  type Machine,
} from "../../../src/database/index.js";
import { encodeSetup, Outcome, outcomeText } from "../../../src/database/ledger/entry-format.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { TestCluster } from "../../../src/testing/cluster/test-cluster.js";
import { typedDriver } from "../../../src/testing/cluster/typed-driver.js";
import { testCluster } from "../../../src/testing.js";
import { bank, deposit, queries, request, tables } from "../bank.js";

const durable = defineDurableMachine({
  tables,
  commands: {
    deposit: {
      input: deposit,
      apply: ({ accounts }, { name, amount }) => accounts.put(name, (accounts.get(name) ?? 0) + amount),
    },
  },
  queries,
});

const inMemory = defineMachine({
  initial: () => ({ accounts: new Map<string, number>() }),
  commands: {
    deposit: {
      input: deposit,
      apply: ({ accounts }, { name, amount }) => void accounts.set(name, (accounts.get(name) ?? 0) + amount),
    },
  },
  queries: { all: ({ accounts }) => [...accounts] },
});

const moved = {
  tables,
  commands: {
    deposit: {
      input: deposit,
      apply: ({ accounts }: DatabaseTransaction<typeof tables>, { name, amount }: z.infer<typeof deposit>) =>
        accounts.put(name, (accounts.get(name) ?? 0) + amount),
    },
  },
  queries,
};

const movesIn: [string, Machine, Machine][] = [
  ["durable machine", durable, defineDatabase({ ...moved, previous: durable })],
  [
    "machine in memory",
    inMemory,
    defineDatabase({
      ...moved,
      previous: inMemory,
      migrate({ accounts }, old) {
        for (const [name, balance] of old.accounts) accounts.put(name, balance);
      },
    }),
  ],
];

test.each(movesIn)(
  "a %s becomes a database under writes, and keeps its idempotency keys",
  async (_, upgradeFrom, machine) => {
    await using cluster = await testCluster({ machine, upgradeFrom });
    const add = (id: number, options?: object) =>
      cluster.node(id).commands["deposit"]?.({ name: "ada", amount: 1 }, { deadlineMs: 60_000, ...options });
    await add(1, { idempotencyKey: "k" });
    for (const id of [1, 2, 3]) await cluster.upgrade(id);
    let count = 1;
    for (; !cluster.nodes.every((node) => node.machine.ledger.isDatabase); count += 3)
      await Promise.all([add(1), add(2), add(3), cluster.tick()]);
    await Promise.all([add(2, { idempotencyKey: "k" }), add(3)]);
    expect(await Object((await cluster.restart(1)).queries).all()).toEqual([["ada", count + 1]]);
    await expect(cluster.downgrade(2)).rejects.toThrow("cannot go back");
  },
);

test.each(movesIn)(
  "after a %s has moved in, a late command for it has no effect",
  async (_, upgradeFrom, machine) => {
    await using cluster = await testCluster({ machine, upgradeFrom, size: 1 });
    const propose = async (sequence: bigint): Promise<string | undefined> => {
      const { raft } = await cluster.leader();
      return outcomeText((await cluster.run(raft.propose(request(sequence, 1)))).result)[0];
    };
    await cluster.node(1).commands["deposit"]?.({ name: "ada", amount: 1 });
    await propose(1n);
    const node = await cluster.upgrade(1);
    await cluster.until(() => node.machine.ledger.isDatabase);
    expect([await propose(1n), await propose(2n)]).toEqual([Outcome.applied, Outcome.outdated]);
    expect(await Object(node.queries).all()).toEqual([["ada", 11]]);
  },
);

test.each(movesIn)(
  "after a %s has moved in, a new member and a restarted one need no previous",
  async (_, deployed, movingIn) => {
    let release = deployed;
    const next = typedDriver(deployed, SILENT);
    await using cluster = await TestCluster.start(
      { next: { ...next, open: (context) => typedDriver(release, SILENT).open(context) } },
      {},
    );
    const add = () => cluster.node(1).commands["deposit"]?.({ name: "ada", amount: 1 });
    await add();
    release = movingIn;
    for (const id of [1, 2, 3]) await cluster.restart(id);
    await cluster.until(() => cluster.nodes.every(({ machine }) => !machine.database?.needsPrevious));
    release = defineDatabase(moved);
    await cluster.restart(1);
    await add();
    expect(await Object((await cluster.add()).queries).all()).toEqual([["ada", 2]]);
  },
);

test.each<[string, Machine]>([
  ["durable machine", durable],
  ["machine in memory", inMemory],
])("a database without previous refuses the data of a %s", async (_, upgradeFrom) => {
  await using cluster = await testCluster({ machine: bank(0), upgradeFrom });
  await cluster.node(1).commands.deposit({ name: "ada", amount: 1 });
  await cluster.tick(3);
  await expect(cluster.upgrade(1)).rejects.toThrow("as `previous`");
  expect(await (await cluster.downgrade(1)).queries.all()).toEqual([["ada", 1]]);
});

test("a state that previous is about to write does not begin as a database", async () => {
  await using cluster = await testCluster({
    machine: defineDatabase({ tables, commands: {}, previous: durable }),
    upgradeFrom: durable,
  });
  const { id } = await cluster.leader();
  const { raft } = await cluster.upgrade(id);
  await cluster.run((await cluster.leader()).raft.transferLeadership(id));
  const inFlight = raft.propose(encodeSetup(formatWith("splitState"), ""));
  await expect(cluster.run(raft.propose(encodeBeginning()))).rejects.toThrow("not a database yet");
  await cluster.run(inFlight);
});
