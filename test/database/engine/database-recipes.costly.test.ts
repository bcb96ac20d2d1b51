// Tests the recipes in examples/database, which the manual lists.

import { expect, expectTypeOf, test } from "vitest";
import { z } from "zod";
import * as sum from "../../../examples/database/backfill-sum.js";
import * as bulk from "../../../examples/database/bulk.js";
import * as tenants from "../../../examples/database/delete-tenant.js";
import * as expiry from "../../../examples/database/expiry.js";
import { first, second } from "../../../examples/database/new-shape.js";
import * as pages from "../../../examples/database/pages.js";
import * as references from "../../../examples/database/references.js";
import * as registry from "../../../examples/database/registry.js";
import * as rename from "../../../examples/database/rename.js";
import * as requestIds from "../../../examples/database/request-ids.js";
import * as severalFiles from "../../../examples/database/several-files/machine.js";
import * as shards from "../../../examples/database/shards.js";
import * as softDelete from "../../../examples/database/soft-delete.js";
import { defineDatabase, type Machine, table } from "../../../src/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type { MachineContext } from "../../../src/testing/cluster/machine-context.js";
import { TestCluster } from "../../../src/testing/cluster/test-cluster.js";
import { typedDriver } from "../../../src/testing/cluster/typed-driver.js";
import { testCluster } from "../../../src/testing.js";

test("paging visits every row in order", async () => {
  await using cluster = await testCluster({ machine: pages.machine, size: 1 });
  const ids = Array.from({ length: 250 }, (_, id) => id);
  await Promise.all(ids.map((id) => cluster.node(1).commands.add([id, "text"])));
  const seen: number[] = [];
  for await (const [id] of pages.allNotes(cluster.node(1))) seen.push(id);
  expect(seen).toEqual(ids);
});

test("the leader expires the sessions that were not renewed, and writes nothing while none is due", async () => {
  await using cluster = await testCluster({
    machine: expiry.machine,
    size: 1,
    onOpen: expiry.expireSessions,
  });
  const node = cluster.node(1);
  await Promise.all(["ada", "bob"].map((id) => node.commands.renew(id)));
  const { applied } = node.raft;
  await cluster.tick(300);
  for await (const { command } of node.changes({ after: applied, until: node.raft.applied }))
    expect(command).not.toBe("expire");
  await node.commands.renew("bob");
  await cluster.tick(320);
  expect(Array.from(node.state.sessions.range(), ([id]) => id)).toEqual(["bob"]);
});

test("a closed tenant accepts no write, and is deleted although the leader restarts", async () => {
  await using cluster = await testCluster({
    machine: tenants.machine,
    size: 1,
    onOpen: tenants.purgeTenants,
    limits: { maxProposalBytes: 2_000 },
  });
  const save = (tenant: string, name: string) =>
    cluster.node(1).commands.save({ tenant, name: name.repeat(400), text: "" });
  for (const name of "abcde") await Promise.all([save("acme", name), save("acme2", name)]);
  await cluster.node(1).commands.close("acme");
  await expect(save("acme", "f")).rejects.toMatchObject({ code: "failedPrecondition" });
  await cluster.restart(1);
  await cluster.tick(30);
  const { state } = cluster.node(1);
  expect([state.tenants.count(), state.files.count(), state.files.count({ prefix: ["acme2"] })]).toEqual([
    1, 5, 5,
  ]);
});

test("a backfilled sum counts each order once, whichever release has written it", async () => {
  const deployed = defineDatabase({
    tables: { orders: table<number, object>() },
    commands: {
      save: {
        input: z.looseObject({ id: z.int() }),
        apply: ({ orders }, { id, ...order }) => orders.put(id, order),
      },
      cancel: { input: z.int(), apply: ({ orders }, id) => void orders.delete(id) },
    },
  });
  await using cluster = await testCluster({ machine: sum.machine, upgradeFrom: deployed, size: 2 });
  const { commands, queries, waitForBackfill } = await cluster.upgrade(1);
  const save = (id: number, cents: number) => commands.save({ id, customer: "ada", cents });
  const lead = async (id: bigint): Promise<void> => {
    const leader = await cluster.leader();
    if (leader.id !== id) await cluster.run(leader.raft.transferLeadership(id));
  };
  await lead(1n);
  await Promise.all([save(1, 1), save(2, 2), save(3, 3)]);
  await lead(2n);
  await Promise.all([save(2, 20), commands.cancel(3), save(4, 400), save(5, 5), save(6, 6)]);
  await cluster.upgrade(2);
  await Promise.all([save(5, 5_000), commands.cancel(6), waitForBackfill("sumOrders")]);
  expect(await queries.total("ada")).toBe(5_421);
});

test("a deposit with a known id is not applied again", async () => {
  await using cluster = await testCluster({ machine: requestIds.machine, size: 1 });
  const { deposit } = cluster.node(1).commands;
  const first = { id: "a", account: "ada", cents: 5 };
  expect([await deposit(first), await deposit({ ...first, id: "b" }), await deposit(first)]).toEqual([
    5, 10, 5,
  ]);
  await expect(deposit({ ...first, cents: 6 })).rejects.toMatchObject({ code: "alreadyExists" });
  expect(cluster.node(1).state.balances.get("ada")).toBe(10);
});

test("the first release converts every row, and the deployed one can read its writes meanwhile", async () => {
  const deployed = defineDatabase({
    tables: { accounts: table<string, { euros: number }>() },
    commands: {
      open: { input: z.string(), apply: ({ accounts }, name) => accounts.put(name, { euros: 2 }) },
    },
    queries: { cents: ({ accounts }, name: string) => 100 * (accounts.get(name)?.euros ?? 0) },
  });
  await using cluster = await testCluster({ machine: first, upgradeFrom: deployed });
  for (const name of ["ada", "bob"]) await Object(cluster.node(1).commands).open(name);
  for (const id of [1, 2]) await cluster.upgrade(id);
  await cluster.run((await cluster.leader()).raft.transferLeadership(1n));
  await cluster.node(1).commands.deposit({ name: "ada", cents: 50 });
  expect(await cluster.node(3).queries.cents("ada")).toBe(250);
  const last = await cluster.upgrade(3);
  await last.waitForBackfill("toCents");
  expect(Array.from(last.state.accounts.range(), ([, row]) => row)).toMatchObject([
    { cents: 250 },
    { cents: 200 },
  ]);
});

test("the first release can read the writes of the second", async () => {
  await using cluster = await testCluster({ machine: second, upgradeFrom: first, size: 1 });
  await cluster.node(1).commands.deposit({ name: "ada", cents: 1 });
  await (await cluster.upgrade(1)).commands.deposit({ name: "ada", cents: 2 });
  expect(await (await cluster.downgrade(1)).queries.cents("ada")).toBe(3);
});

test("a table is renamed without losing a write or a deletion, whichever release leads", async () => {
  const deployed = defineDatabase({
    tables: { users: table<string, { email: string }>().index("byEmail", ["email"], { unique: true }) },
    commands: {
      save: {
        input: z.object({ name: z.string(), email: z.string() }),
        apply: ({ users }, { name, email }) => users.put(name, { email }),
      },
      close: { input: z.string(), apply: ({ users }, name) => void users.delete(name) },
    },
    queries: { all: ({ users }) => [...users.range()] },
  });
  let release: Machine = deployed;
  const open = (context: MachineContext) => typedDriver(release, SILENT).open(context);
  await using cluster = await TestCluster.start(
    { next: { ...typedDriver(deployed, SILENT), open } },
    { size: 2 },
  );
  const expected = new Map<string, { email: string }>();
  let round = 0;
  /** Each leader deletes the row that the one before it has added, gives its unique value to a new row, and changes another. */
  const writeOnEachLeader = async (): Promise<void> => {
    for (const node of cluster.nodes) {
      const leader = await cluster.leader();
      if (leader.id !== node.id) await cluster.run(leader.raft.transferLeadership(node.id));
      await node.commands["close"]?.(`user ${round}`);
      expected.delete(`user ${round++}`);
      for (const [name, email] of Object.entries({ ada: `ada ${round}`, [`user ${round}`]: "reused" })) {
        await node.commands["save"]?.({ name, email });
        expected.set(name, { email });
      }
      await expect(node.commands["save"]?.({ name: "twin", email: "reused" })).rejects.toMatchObject({
        code: "alreadyExists",
      });
      for (const { queries } of cluster.nodes) expect(new Map(await Object(queries).all())).toEqual(expected);
    }
  };
  await writeOnEachLeader();
  const steps = [
    [rename.first, "pruneAccounts"],
    [rename.second],
    [rename.withoutOldIndex],
    [rename.third, "dropUsers"],
  ] as const;
  for (const [next, backfill] of steps) {
    release = next;
    for (const id of [1, 2]) {
      await cluster.restart(id);
      await writeOnEachLeader();
    }
    if (backfill !== undefined) await Object(cluster.node(1)).waitForBackfill(backfill);
    // The leader builds and removes indexes meanwhile.
    await cluster.tick(100);
  }
  expect([...Object(cluster.node(1).state).users.range()]).toEqual([]);
});

test("bulk work completes although it is larger than the leader's queue", async () => {
  await using cluster = await testCluster({
    machine: bulk.machine,
    size: 1,
    limits: { maxPendingProposals: 150 },
  });
  const replica = await cluster.leader();
  await bulk.setAll(
    replica,
    Array.from({ length: 400 }, (_, at) => [`product-${at}`, at]),
  );
  expect(await replica.queries.price("product-399")).toBe(399);
});

test("bulk work stops at a failed command, and reports it", async () => {
  await using cluster = await testCluster({ machine: bulk.machine, size: 1 });
  const replica = await cluster.leader();
  const prices = Array.from({ length: 400 }, (_, at): [string, number] => [
    `product-${at}`,
    at === 5 ? Number.NaN : at,
  ]);
  await expect(bulk.setAll(replica, prices)).rejects.toMatchObject({ code: "invalidArgument" });
  expect(await replica.queries.price("product-399")).toBeUndefined();
});

test("a soft-deleted user frees the address, and cannot return while another has it", async () => {
  await using cluster = await testCluster({ machine: softDelete.machine, size: 1 });
  const { register, setDeleted } = cluster.node(1).commands;
  const taken = { code: "alreadyExists", details: { index: "byEmail" } };
  await register({ id: 1, email: "ada" });
  await expect(register({ id: 2, email: "ada" })).rejects.toMatchObject(taken);
  await setDeleted({ id: 1, isDeleted: true });
  await register({ id: 2, email: "ada" });
  await expect(setDeleted({ id: 1, isDeleted: false })).rejects.toMatchObject(taken);
  await setDeleted({ id: 2, isDeleted: true });
  await setDeleted({ id: 1, isDeleted: false });
});

test("no player refers to a deleted team", async () => {
  await using cluster = await testCluster({ machine: references.machine, size: 1 });
  const { saveTeam, join, deleteTeam } = cluster.node(1).commands;
  for (const team of ["red", "red2"]) await saveTeam(team);
  await join({ player: "ada", team: "red" });
  await expect(deleteTeam("red")).rejects.toMatchObject({ code: "failedPrecondition" });
  await join({ player: "ada", team: "red2" });
  await deleteTeam("red");
  await expect(join({ player: "bob", team: "red" })).rejects.toMatchObject({ code: "notFound" });
});

test("a command in a file of its own keeps the types of its result and its rejections", async () => {
  await using cluster = await testCluster({ machine: severalFiles.machine, size: 1 });
  const { changeStock } = cluster.node(1).commands;
  const left = await changeStock({ product: "tea", by: 2 });
  const error = await changeStock({ product: "tea", by: -3 }).catch((thrown: unknown) => thrown);
  const code = changeStock.isRejection(error) ? error.code : undefined;
  expectTypeOf({ left, code }).toEqualTypeOf<{ left: number; code: "soldOut" | undefined }>();
  expect([left, code]).toEqual([2, "soldOut"]);
});

test("the registry refuses a name until its lease has expired", async () => {
  await using cluster = await testCluster({ machine: registry.machine, size: 1 });
  const join = (): Promise<bigint> => cluster.node(1).commands.join({ name: "w1", address: "a" });
  const epoch = await join();
  await expect(join()).rejects.toMatchObject({ code: "alreadyExists" });
  await cluster.tick(110);
  expect(await join()).toBeGreaterThan(epoch);
});

test("a shard moves only when its owner hands it over, or its owner's lease ends", async () => {
  await using cluster = await testCluster({ machine: shards.machine, size: 1 });
  const node = cluster.node(1);
  const { commands, leases } = node;
  const row = () => node.state.shards.get(0);
  const a = await leases.workers.hold("a", await commands.join("a"));
  await commands.join("b");
  await commands.move({ shard: 0, to: "a" });
  await commands.move({ shard: 0, to: "b" });
  await commands.handOver({ shard: 0, epoch: 0n });
  expect(row()).toMatchObject({ owner: "a", next: "b" });
  await commands.handOver({ shard: 0, epoch: row()?.epoch ?? 0n });
  expect(row()?.owner).toBe("b");
  await cluster.tick(110);
  expect(row()?.owner).toBe("a");
  await a.release();
  expect(row()).toBeUndefined();
});
