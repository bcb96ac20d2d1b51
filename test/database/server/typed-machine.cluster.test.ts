// Typed machines on real nodes and hosts: their types, restarts, failover, and the folders of released formats.

import * as v from "valibot";
import { describe, expect, expectTypeOf, test } from "vitest";
import { z } from "zod";
import { MemberAddressSchema } from "../../../src/gen/records/raft_pb.js";
import {
  defineDurableMachine,
  defineMachine,
  embedRaftNode,
  type Machine,
  runUntilSignal,
  startRaftHost,
  table,
} from "../../../src/index.js";
import { replay } from "../../../src/testing.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { releasedFolder } from "../../server/old-versions/released-folders.js";
import type { TestAddress } from "../../support/nodes.js";
import { addressesFor, startHost, startNode } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import {
  asDatabase,
  durableFromTheStart,
  first,
  inCents,
  inTables,
} from "../command-machines/migration/releases.js";

const machine = defineMachine({
  initial: () => ({ total: 0, addresses: new Map<bigint, string>() }),
  commands: {
    add: {
      input: z.object({ amount: z.number().default(1) }),
      apply(state, { amount }, { reject }) {
        state.total += amount;
        if (state.total < 0) return reject("overdrawn", "the total would be negative", { by: -state.total });
        if (state.total > 100) return reject("tooHigh");
        return { total: state.total };
      },
    },
    register: {
      input: MemberAddressSchema,
      apply: (state, { id, address }) => state.addresses.set(id, address).size,
    },
    set: {
      input: v.pipe(v.string(), v.transform(Number)),
      since: 2,
      apply: (state, total) => (state.total = total),
    },
    reset: {
      apply(state) {
        state.total = 0;
      },
    },
  },
  queries: {
    total: (state) => state.total,
    address: (state, id: bigint) => state.addresses.get(id),
  },
});

const SELF = [{ id: 1, address: "127.0.0.1:7001" }];

function hostOptions(dataDir = temporaryFolder()) {
  return { id: 1, clusterId: "typed", dataDir, listen: "127.0.0.1:0" };
}

test("commands and queries have the types of their schemas and handlers", async () => {
  await using replica = await embedRaftNode({
    ...hostOptions(),
    members: SELF,
    machine,
    tickIntervalMs: 10,
    routes:
      ({ queries }) =>
      () => {
        expectTypeOf(queries.total).returns.toEqualTypeOf<Promise<number>>();
      },
  });
  const { commands, queries } = replica;

  expectTypeOf(commands.add).parameter(0).toEqualTypeOf<{ amount?: number | undefined }>();
  expectTypeOf(commands.add).returns.toEqualTypeOf<Promise<{ total: number }>>();
  expectTypeOf(commands.set).parameter(0).toEqualTypeOf<string>();
  expectTypeOf(queries.address).parameter(0).toEqualTypeOf<bigint>();
  expectTypeOf(commands).not.toHaveProperty("missing");
  expect(await commands.add({})).toEqual({ total: 1 });
  expect(await commands.register({ id: 7n, address: "a:1" })).toBe(1);
  expect(await queries.address(7n)).toBe("a:1");
  expect(await commands.set("12")).toBe(12);

  const error: unknown = await commands.add({ amount: -20 }).catch((thrown) => thrown);
  if (!commands.add.isRejection(error)) throw error;
  expectTypeOf(error.code).toEqualTypeOf<"overdrawn" | "tooHigh">();
  if (error.code === "overdrawn") expectTypeOf(error.details).toEqualTypeOf<{ by: number }>();
  expect(error).toMatchObject({ code: "overdrawn", details: { by: 8 } });
  expect(await queries.total()).toBe(12);
  await commands.reset();
  expect(await replica.read(({ state }) => state.total)).toBe(0);
});

test("each group of a host has its own typed state, also after a restart", async () => {
  const options = hostOptions();
  const opened: bigint[] = [];
  const start = () =>
    startRaftHost({
      ...options,
      machine,
      group: () => ({
        tickIntervalMs: 10,
        onOpen: ({ groupId, queries }) => {
          expectTypeOf(queries.total).returns.toEqualTypeOf<Promise<number>>();
          opened.push(groupId);
        },
      }),
    });
  {
    await using host = await start();
    for (const id of [1, 2]) {
      const group = await host.createGroup({ id, members: SELF });
      await group.commands.add({ amount: id }, { idempotencyKey: "first" });
      if (id === 1) await group.node.takeSnapshot();
    }
  }
  await using host = await start();

  expect(await host.group(1)?.commands.add({ amount: 1 }, { idempotencyKey: "first" })).toEqual({ total: 1 });
  expect([await host.group(1)?.queries.total(), await host.group(2)?.queries.total()]).toEqual([1, 2]);
  expect(opened.toSorted()).toEqual([1n, 1n, 2n, 2n]);
});

test.each<[number, string, Machine]>([
  [7, "a machine in memory", first],
  [0, "a database", asDatabase()],
])("group %i with the commands of %s moves to a node without group 0", async (groupId, _, machine) => {
  const peers = await addressesFor(2);
  const [from, to] = await Promise.all(
    peers.map((at) =>
      startHost(at, { peers, machine, group: () => ({ callBudget: { defaultDeadlineMs: 60_000 } }) }),
    ),
  );
  const group = await from?.createGroup({ id: groupId, members: peers.slice(0, 1) });
  await group?.commands["deposit"]?.({ name: "ada", amount: 5 });
  const endpoints = peers.map(({ address }) => address).join();
  const { status, notes } = await runInProcess(
    "member",
    "drain",
    "1",
    "-e",
    endpoints,
    "--deadline-ms",
    "30000",
  );
  expect(status, notes).toBe(0);
  expect(await Object(to?.group(groupId)?.queries).balance("ada")).toBe(5);
});

test("closing a node ends its change feeds and aborts its leader tasks", async () => {
  const replica = await embedRaftNode({ ...hostOptions(), members: SELF, machine, tickIntervalMs: 10 });
  const signal = await new Promise<AbortSignal>((resolve) =>
    replica.whileLeader((context) => resolve(context.signal)),
  );
  const ended = expect(replica.changes().next()).rejects.toMatchObject({ code: "nodeStopped" });
  await replica.close();
  await ended;
  expect(signal.aborted).toBe(true);
  await expect(replica.commands.reset()).rejects.toMatchObject({ mayBeApplied: false });
});

const journal = defineDurableMachine({
  tables: { lines: table<bigint, number>() },
  commands: { append: { input: z.number(), apply: ({ lines }, line, { index }) => lines.put(index, line) } },
  queries: { all: ({ lines }) => [...lines.range()].map(([, line]) => line) },
});

test("a durable machine applies each command once across a failover and a snapshot", async () => {
  const [folder, members] = [temporaryFolder(), await addressesFor(3)];
  const callBudget = { defaultDeadlineMs: 60_000 };
  const start = (at: TestAddress) =>
    startNode(at, { dataDir: `${folder}/${at.id}`, members, machine: journal, callBudget });
  const replicas = await Promise.all(members.map(start));
  await replicas[0]?.commands.append(0, { idempotencyKey: "first" });
  const leader = replicas.find(({ node }) => node.isLeader) ?? replicas[0];
  const [caller, other] = replicas.filter((replica) => replica !== leader);
  if (leader === undefined || caller === undefined || other === undefined)
    throw new Error("expected three nodes");

  const lines = Array.from({ length: 200 }, (_, at) => at + 1);
  void leader
    .changes()
    .next()
    .then(() => leader.node.fail(new Error("the disk is gone")));
  await Promise.all(lines.map((line) => caller.commands.append(line)));
  await leader.close();
  for (const { node, queries, stateMachine } of [caller, other]) {
    await queries.all();
    await expect.poll(() => stateMachine.durableIndex).toBe(node.applied);
    await node.compact({ upTo: node.applied });
  }

  const restarted = await start({ id: leader.node.id, address: `127.0.0.1:${leader.address.port}` });
  await restarted.commands.append(0, { idempotencyKey: "first" });
  expect((await restarted.queries.all()).toSorted((a, b) => a - b)).toEqual([0, ...lines]);
  expect(restarted.node.metrics.counters.snapshotsInstalled).toBe(1);
});

const named = z.object({ name: z.string(), bytes: z.instanceof(Uint8Array).optional() });

test("entries of format 1 replay by its rules, their keys still match, and later ones follow format 2", async () => {
  const machine = defineMachine({
    initial: () => ({ names: new Set<string>(), list: [1, 2] }),
    commands: {
      add: { input: named, apply: ({ names }, { name }) => names.add(name).size },
      undo: {
        input: z.string(),
        apply: ({ names }, name, { reject }) => names.delete(name) && reject("undone"),
      },
      splice: { apply: ({ list }) => Reflect.apply(list.splice, list, []) },
      gap: { input: z.number(), apply: ({ list }, at) => (list[at] = at) },
    },
    queries: { all: ({ names, list }) => [...names, ...list] },
  });
  const options = { ...hostOptions(releasedFolder(1, "memory")), machine, tickIntervalMs: 10 };
  for (let start = 0; start < 2; start += 1) {
    await using replica = await embedRaftNode(options);
    const { commands, queries } = replica;
    expect(await queries.all()).toEqual(["b", "a", undefined, 1]);
    expect(await commands.add({ name: "a", bytes: Buffer.of(1) }, { idempotencyKey: "first" })).toBe(1);
    await expect(commands.undo("b")).rejects.toThrow("undone");
    await expect(commands.gap(5)).rejects.toThrow("gaps");
    expect([await commands.splice(), await queries.all()]).toEqual([[], ["b", "a", undefined, 1]]);
  }

  const next = defineDurableMachine({
    previous: machine,
    tables: { names: table<string, true>() },
    drops: ["list"],
    *migrate({ names }, old) {
      for (const name of old.names) yield names.put(name, true);
    },
    commands: {},
  });
  await replay(releasedFolder(1, "memory"), {
    machine: next,
    upgradeFrom: machine,
    invariant: (state) => !("list" in state) && state.names.has("b"),
  });
});

test("a durable state of format 1 opens with its tables and keys", async () => {
  const machine = defineDurableMachine({
    tables: { names: table<string, boolean>() },
    commands: {
      add: {
        input: named,
        apply({ names }, { name }) {
          names.put(name, true);
          return [...names.range()].length;
        },
      },
    },
  });
  const options = { ...hostOptions(releasedFolder(1, "durable")), machine, tickIntervalMs: 10 };
  for (let start = 0; start < 2; start += 1) {
    await using replica = await embedRaftNode(options);
    expect(await replica.commands.add({ name: "c" })).toBe(3);
    expect(await replica.commands.add({ name: "b" }, { idempotencyKey: "second" })).toBe(2);
  }
});

test("a folder of format 1 can be migrated by the first program that opens it", async () => {
  const previous = defineDurableMachine({ tables: {}, commands: { add: { input: named, apply: () => 0 } } });
  const machine = defineDurableMachine({
    previous,
    migrate() {},
    tables: {},
    commands: { add: { input: named, apply: () => 0 }, ping: { apply() {} } },
  });
  await using replica = await embedRaftNode({
    ...hostOptions(releasedFolder(1, "durable")),
    machine,
    tickIntervalMs: 10,
  });
  await replica.commands.ping(undefined, { deadlineMs: 60_000 });
  expect(await replica.commands.add({ name: "b" }, { idempotencyKey: "second" })).toBe(2);
});

// Each has the deposits 1, 2 and 4. A snapshot follows the first one, and a migration the second.
describe.each([2, 3, 4] as const)("format %i", (format) => {
  test.each<[string, Machine]>([
    ["memory", first],
    ["durable", durableFromTheStart()],
    ["migrated-in-memory", inCents()],
    ["migrated-to-tables", inTables()],
  ])("the folder %s opens with its state, keys and changes", async (name, machine) => {
    const options = { ...hostOptions(releasedFolder(format, name)), machine, tickIntervalMs: 10 };
    for (const balance of [7, 15]) {
      await using replica = await embedRaftNode(options);
      const { deposit = expect.fail() } = replica.commands;
      const keyed = (amount: number, idempotencyKey: string) =>
        deposit({ name: "ada", amount }, { idempotencyKey });
      expect(await Reflect.get(replica.queries, "balance")("ada")).toBe(balance);
      await Promise.all([keyed(1, "first"), keyed(4, "last"), keyed(8, "new")]);
      const changes = replica.changes({ after: 1n });
      for (const amount of [1, 2, 4, 8])
        expect((await changes.next()).value?.input).toEqual({ name: "ada", amount });
      expect(await Reflect.get(replica.queries, "balance")("ada")).toBe(15);
    }
  });
});

test("an initial state that is too large for the log survives a release with another one", async () => {
  const options = { ...hostOptions(), members: SELF, tickIntervalMs: 10 };
  const release = (text: string) =>
    defineMachine({ initial: { text }, commands: { size: { apply: (state) => state.text.length } } });
  await using older = await embedRaftNode({ ...options, machine: release("x".repeat(2 ** 21)) });
  await older.commands.size();
  await expect.poll(() => older.node.status().snapshotIndex).toBeGreaterThan(1n);
  await older.close();
  await using newer = await embedRaftNode({ ...options, machine: release("") });
  expect(await newer.commands.size()).toBe(2 ** 21);
});

test("a command that waits for the first leader names the voter that has not started", async () => {
  const members = await addressesFor(2);
  const [one, two] = members;
  const replica = await startNode(one, { clusterId: "typed", members, machine });
  const patient = replica.commands.add({}, { deadlineMs: 30_000 });
  await expect(replica.commands.add({}, { deadlineMs: 50 })).rejects.toMatchObject({
    code: "noLeader",
    message: expect.stringMatching(/start node 2$/),
  });
  await startNode(two, { clusterId: "typed", members, machine });
  expect(await patient).toEqual({ total: 1 });
});

test("machine must be a defined machine, and excludes stateMachine", async () => {
  const start = (options: object) =>
    Reflect.apply(embedRaftNode, undefined, [{ ...hostOptions(), ...options }]);
  await expect(start({ machine: { commands: {} } })).rejects.toThrow(
    "machine must be the result of defineDatabase",
  );
  await expect(start({ machine, stateMachine: () => {} })).rejects.toThrow("pass only one of them");
});

test("runUntilSignal throws the error that stops the node", async () => {
  await using replica = await embedRaftNode({ ...hostOptions(), members: SELF, machine });
  const handlers = process.listenerCount("SIGTERM");
  const running = runUntilSignal(replica);
  replica.node.fail(new Error("the disk failed"));
  await expect(running).rejects.toThrow("the disk failed");
  expect(process.listenerCount("SIGTERM")).toBe(handlers);
});
