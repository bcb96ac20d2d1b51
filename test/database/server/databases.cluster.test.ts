// Databases on real nodes and hosts: moving in, changes of membership, and what operators see.

import { statSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { MACHINE_FILE } from "../../../src/database/state/record-store.js";
import {
  type DatabaseTransaction,
  defineDatabase,
  type Machine,
  type MachineGroup,
  type MachineHost,
  table,
} from "../../../src/index.js";
import { DATABASE_VERSION } from "../../../src/protocol/machine-version.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type { Logger } from "../../../src/util/logger.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { releasedFolder } from "../../server/old-versions/released-folders.js";
import {
  addressesFor,
  onceAllRespond,
  startHost,
  startNode,
  type TestAddress,
  TICK_MS,
} from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import {
  asDatabase,
  durableFromTheStart,
  first,
  inCents,
  inTables,
} from "../command-machines/migration/releases.js";
import { checkIndexes, type ModelMachine, NODE_LIMITS } from "../engine/indexes/index-scenario.js";
import { workersRelease } from "../leases/workers.js";

const GROUP = { callBudget: { defaultDeadlineMs: 60_000 }, tickIntervalMs: TICK_MS };
const PATIENT = { deadlineMs: 60_000 };

/** Nodes that keep their folders, and restart with any release. */
async function nodesOf(size: number, clusterId = "typed", logger: Logger = SILENT) {
  const members = await addressesFor(size);
  const folder = temporaryFolder();
  const running = new Map<number, { close(): Promise<void> }>();
  const at = (id: number): TestAddress => members[id - 1] ?? expect.fail();
  const optionsOf = (id: number) => ({
    clusterId,
    dataDir: join(folder, `${id}`),
    http: "127.0.0.1:0",
    logger,
  });
  const stop = async (id: number): Promise<void> => running.get(id)?.close();
  const track = <Running extends { close(): Promise<void> }>(id: number, node: Running): Running => {
    running.set(id, node);
    return node;
  };
  return {
    members,
    at,
    optionsOf,
    stop,
    async embed<M extends Machine>(id: number, machine: M, options: object = { members }) {
      await stop(id);
      return track(id, await startNode<M>(at(id), { ...optionsOf(id), machine, ...GROUP, ...options }));
    },
    async host<M extends Machine>(id: number, machine: M) {
      await stop(id);
      const options = { ...optionsOf(id), peers: members, machine, group: () => GROUP };
      return track(id, await startHost<M>(at(id), options));
    },
    async output(...args: string[]): Promise<string> {
      const { lines } = await runInProcess(...args, "-e", at(1).address, "--deadline-ms", "60000");
      return lines.join("\n");
    },
  };
}

const plain = { jobs: table<string, { queue: string; isSeen?: true }>() };
type Jobs = DatabaseTransaction<typeof plain>;
const indexed = { jobs: plain.jobs.index("byQueue", ["queue"]) };
const input = z.record(z.string(), z.string());

const withoutIndex = defineDatabase({
  tables: plain,
  commands: {
    add: {
      input,
      apply({ jobs }, queues) {
        for (const [key, queue] of Object.entries(queues)) jobs.put(key, { queue });
      },
    },
  },
});

/** Its backfill fails at the jobs in `badQueue`. */
function withIndex(badQueue?: string) {
  return defineDatabase({
    tables: indexed,
    commands: {},
    queries: {
      keysIn: ({ jobs }, queue: string) =>
        Array.from(jobs.index("byQueue").range({ prefix: [queue] }), ([key]) => key),
    },
    backfills: {
      see: {
        table: "jobs",
        apply({ jobs }, [key, job]) {
          if (job.queue === badQueue) throw new Error("no \u001b[2J\nqueue");
          jobs.put(key, { ...job, isSeen: true });
        },
      },
    },
  });
}

describe.each([
  { kind: "one group", ids: [0], place: "" },
  { kind: "many groups", ids: [1, 2], place: " in 2 groups" },
])("with $kind", ({ ids, place }) => {
  /** Starts or restarts a node, and returns its replicas and a function that gets its metrics. */
  async function start<M extends Machine>(
    nodes: Awaited<ReturnType<typeof nodesOf>>,
    id: number,
    machine: M,
  ) {
    const node = await (place === "" ? nodes.embed(id, machine) : nodes.host(id, machine));
    const { members } = nodes;
    const replicas: MachineGroup<M>[] =
      "createGroup" in node ? await Promise.all(ids.map((id) => node.createGroup({ id, members }))) : [node];
    const metrics = async (): Promise<string> =>
      (await fetch(`http://127.0.0.1:${node.httpAddress?.port}/metrics`)).text();
    return { replicas, metrics };
  }

  test("leases expire after a restart without any call, and the tools show one that cannot end", async () => {
    const nodes = await nodesOf(2);
    const startAll = <M extends Machine>(machine: M) =>
      Promise.all([start(nodes, 1, machine), start(nodes, 2, machine)]);
    const [{ replicas }] = await startAll(workersRelease(() => expect.fail("no successor")));
    for (const { commands, leases } of replicas) {
      await commands.join({ name: "dead", ttlMs: 1_000 });
      await leases.workers.hold("alive", await commands.join({ name: "alive", ttlMs: 3_600_000 }));
    }
    await expect
      .poll(() => nodes.output("doctor"))
      .toMatch(/cannot end .* row dead of workers.*no successor/);

    await Promise.all([nodes.stop(1), nodes.stop(2)]);
    const corrected = await startAll(workersRelease());
    const total = async (name: string): Promise<number> => {
      const texts = await Promise.all(corrected.map(({ metrics }) => metrics()));
      const line = new RegExp(`^raftnode_database_${name} (\\d+)$`, "m");
      return texts.reduce((sum, text) => sum + Number(line.exec(text)?.[1]), 0);
    };
    await expect.poll(() => total("lease_expiries_total")).toBe(ids.length);
    await expect.poll(() => total("leases")).toBe(ids.length);
    expect(await nodes.output("doctor")).not.toContain("cannot end");
  });

  test("the tools follow a backfill that waits for a member, fails at a row, and is corrected", async () => {
    const nodes = await nodesOf(2);
    const doctor = (): Promise<string> => nodes.output("doctor");
    const [{ replicas }] = await Promise.all([start(nodes, 1, withoutIndex), start(nodes, 2, withoutIndex)]);
    for (const { commands } of replicas) await commands.add({ a: "mail", "b\u202e": "bad", c: "mail" });

    await start(nodes, 1, withIndex("bad"));
    await expect.poll(doctor).toContain(`see: waiting${place}, 0 rows visited; node 2 has not declared it`);
    await expect.poll(() => nodes.output("status")).toMatch(/^index jobs\(queue\) +ready( +2 +6| +3)$/m);

    const { metrics } = await start(nodes, 2, withIndex("bad"));
    const cause = `row "b\\u202e" of table jobs${place && " in group 1"} has failed: no \\u001b[2J\\u000aqueue`;
    await expect.poll(doctor).toMatch(new RegExp(`^warning .*see: paused${place},.*\n.*corrected`, "m"));
    await expect.poll(doctor).toContain(cause);
    await expect.poll(() => nodes.output("status")).toContain(cause);
    await expect.poll(() => nodes.output("status", "--json")).toContain('"state":"paused"');
    await expect.poll(metrics).toContain(`database_tasks{kind="backfill",state="paused"} ${ids.length}`);
    expect(await metrics()).toContain(`task_rows{kind="backfill",name="see",state="paused"} ${ids.length}`);
    expect(await metrics(), "no table has leases").not.toContain("database_lease");

    for (const id of [1, 2]) await start(nodes, id, withIndex());
    await expect.poll(doctor).toContain(`see: complete${place}, ${3 * ids.length} rows visited`);
    expect(await doctor()).not.toContain("earlier definitions");
  });

  test("the tools follow a unique index that pauses at two rows while a member is down, and is corrected", async () => {
    const nodes = await nodesOf(3);
    const tables = { jobs: plain.jobs.index("byQueue", ["queue"], { unique: true }) };
    const remove = { input: z.string(), apply: ({ jobs }: Jobs, key: string) => jobs.delete(key) };
    const unique = defineDatabase({ tables, commands: { remove } });
    const [old] = await Promise.all([1, 2, 3].map((id) => start(nodes, id, withoutIndex)));
    for (const { commands } of old?.replicas ?? []) await commands.add({ a: "mail", b: "mail" });

    await nodes.stop(3);
    const [{ replicas, metrics }] = await Promise.all([start(nodes, 1, unique), start(nodes, 2, unique)]);
    await expect
      .poll(() => nodes.output("doctor"))
      .toMatch(/^warning .*unique: paused.*row b .*same values as row a/m);
    await expect.poll(metrics).toContain(`database_tasks{kind="index",state="paused"} ${ids.length}`);
    expect(await metrics()).toContain('database_tasks{kind="backfill",state="paused"} 0');
    for (const { commands } of replicas) await commands.remove("a");
    await expect.poll(() => nodes.output("status")).toMatch(/^index jobs\(queue\) unique +ready/m);
  });

  test("the log and doctor name a slow command, query and backfill, with their times", async () => {
    const block = (): void => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 510);
    const logged: object[] = [];
    const nodes = await nodesOf(1, "typed", { ...SILENT, warn: (fields) => void logged.push(fields) });
    const commands = {
      add: { apply: ({ jobs }: Jobs) => jobs.put("a", { queue: "mail" }) },
      tidy: { apply: block },
    };
    const { replicas } = await start(
      nodes,
      1,
      defineDatabase({ tables: plain, commands, queries: { report: block } }),
    );
    await replicas[0]?.commands.add();
    await replicas[0]?.commands.tidy();
    await replicas[0]?.queries.report();
    const warningOf = (name: string): RegExp =>
      new RegExp(`^warning .*${name}${place && " of group 1"} has blocked it for \\d{3,} ms`, "m");
    const findings = await nodes.output("doctor");
    for (const name of ["command tidy", "query report"]) expect(findings).toMatch(warningOf(name));

    const backfills = { see: { table: "jobs", apply: block } } as const;
    const next = await start(nodes, 1, defineDatabase({ tables: plain, commands, backfills }));
    await next.replicas[0]?.waitForBackfill("see");
    expect(await nodes.output("doctor")).toMatch(warningOf("backfill see"));
    for (const fields of [{ command: "tidy" }, { query: "report" }, { backfill: "see", row: "a" }])
      expect(logged).toContainEqual(
        expect.objectContaining({ ...fields, durationMs: expect.any(Number), needsAction: true }),
      );
  });

  test("doctor says that the earlier definitions can go only when every member has said so", async () => {
    const nodes = await nodesOf(3);
    const doctor = (): Promise<string> => nodes.output("doctor");
    const previous = durableFromTheStart();
    const [old] = await Promise.all([1, 2, 3].map((id) => start(nodes, id, previous)));
    for (const { commands } of old?.replicas ?? []) await commands.deposit({ name: "ada", amount: 1 });

    const { metrics } = await start(nodes, 1, asDatabase(previous));
    await expect.poll(doctor).toContain("earlier definitions are still needed by nodes 1, 2, 3");
    expect(await nodes.output("status")).toMatch(/ database +1$/m);
    expect(await metrics()).toContain("raftnode_database_needs_previous 1");

    for (const id of [2, 3]) await start(nodes, id, asDatabase(previous));
    await expect.poll(doctor).toContain("no member needs the earlier definitions");
    expect(await nodes.output("status")).toMatch(/ database +database$/m);
    expect(await metrics()).toContain("raftnode_database_needs_previous 0");

    await nodes.stop(3);
    expect(await doctor()).toContain("not yet known whether the earlier definitions are needed by node 3");
    for (const id of [3, 2, 1]) {
      const { replicas } = await start(nodes, id, asDatabase());
      for (const { queries } of replicas) expect(await queries.balance("ada")).toBe(1);
    }
    expect(await doctor()).not.toContain("earlier definitions");
  });
});

test("reports and metrics stay bounded, however many indexes there are and however long their names", async () => {
  const nodes = await nodesOf(1);
  const jobs = table<string, Record<string, string>>().index("long", ["f".repeat(5_000)]);
  const tables = Object.fromEntries(Array.from({ length: 100 }, (_, at) => [`t${at}`, jobs]));
  const { httpAddress } = await nodes.embed(1, defineDatabase({ tables, commands: {} }));
  await expect.poll(() => nodes.output("status")).toContain("are left out");
  expect((await nodes.output("status", "--json")).length).toBeLessThan(20_000);
  const page = await (await fetch(`http://127.0.0.1:${httpAddress?.port}/metrics`)).text();
  expect(page).toContain('database_tasks{kind="index",state="ready"} 100');
  expect(page.match(/^raftnode_database_task_rows/gm)?.length).toBeLessThan(100);
});

// Each folder has the deposits 1, 2 and 4.
test.each<[string, Machine, boolean]>([
  ["durable", durableFromTheStart(), true],
  ["migrated-to-tables", inTables(), true],
  ["memory", first, false],
  ["migrated-in-memory", inCents(), false],
])(
  "the released folder %s moves in under writes, and then runs and grows without its old definitions",
  async (name, previous, keepsFile) => {
    const nodes = await nodesOf(2);
    const dataDir = releasedFolder(4, name);
    const fileId = (): number => statSync(join(dataDir, "state", MACHINE_FILE)).ino;
    const before = keepsFile && fileId();
    await expect(nodes.embed(1, asDatabase(), { dataDir })).rejects.toThrow("as `previous`");

    const logged: unknown[] = [];
    const logger = { ...SILENT, info: (fields: object) => void logged.push(...Object.values(fields)) };
    const moving = await nodes.embed(1, asDatabase(previous), { dataDir, logger });
    const deposit = { name: "ada", amount: 1 };
    let balance = 7;
    for (let after = 0; after < 5; after += Number(moving.stateMachine.ledger.isDatabase)) {
      await Promise.all([moving.commands.deposit(deposit), moving.commands.deposit(deposit)]);
      balance += 2;
    }
    await expect.poll(() => nodes.output("doctor")).toContain("no member needs the earlier definitions");
    expect(keepsFile && fileId()).toBe(before);
    expect(logged).not.toContain(DATABASE_VERSION);
    const changes = moving.changes({ after: 1n });
    for (const amount of [1, 2, 4, 1])
      expect((await changes.next()).value?.input).toEqual({ ...deposit, amount });

    const leader = await nodes.embed(1, asDatabase(), { dataDir });
    const added = await nodes.embed(2, asDatabase(), {});
    await leader.commands.deposit(deposit, { idempotencyKey: "first" });
    await leader.node.updateAddress(1, nodes.at(1).address, PATIENT);
    await onceAllRespond(() => leader.node.addLearner(2, nodes.at(2).address, PATIENT));
    await expect.poll(() => added.node.failure ?? added.node.isMember).toBe(true);
    await added.commands.deposit(deposit);
    for (const { queries } of [leader, added]) expect(await queries.balance("ada")).toBe(balance + 1);
    expect(await nodes.output("state", "diff")).toMatch(/^equal at index \d+: nodes 1, 2/);
    await expect(leader.changes({ after: 1n }).next()).rejects.toThrow("before the state became a database");

    await expect(nodes.embed(1, previous, { dataDir })).rejects.toThrow("cannot go back");
    const dump = (await runInProcess("log", "dump", dataDir)).lines.join("\n");
    expect(dump).toContain("succeeded; put balances");
  },
);

// Each folder has the deposits 1, 2 and 4. A snapshot and the move follow the first one, and the others are only in the log.
test.each(["database", "durable-to-database", "memory-to-database"])(
  "the folder %s of format 5 opens with its rows, keys and changes",
  async (name) => {
    const nodes = await nodesOf(1);
    const dataDir = releasedFolder(5, name);
    for (const balance of [7, 15]) {
      const replica = await nodes.embed(1, asDatabase(), { dataDir });
      const keyed = (amount: number, idempotencyKey: string) =>
        replica.commands.deposit({ name: "ada", amount }, { idempotencyKey });
      expect(await replica.queries.balance("ada")).toBe(balance);
      await Promise.all([keyed(1, "first"), keyed(4, "last"), keyed(8, "new")]);
      await expect(keyed(5, "last")).rejects.toThrow("already used");
      expect(await replica.queries.balance("ada")).toBe(15);
      if (name !== "database") continue;
      const changes = replica.changes({ after: 1n });
      for (const value of [100, 300, 700, 1_500])
        expect((await changes.next()).value?.rows).toMatchObject([{ key: "ada", value }]);
    }
  },
);

// The backfill has visited the job "a", and is paused at "b". The job "d" was added after it began, and is only in the log.
test("a folder of format 5 keeps its index, and its backfill continues where it has paused", async () => {
  const nodes = await nodesOf(1);
  const replica = await nodes.embed(1, withIndex("mail"), { dataDir: releasedFolder(5, "paused-backfill") });
  await replica.waitForBackfill("see");
  expect(await replica.queries.keysIn("mail")).toEqual(["a", "d"]);
  expect(await replica.queries.keysIn("x".repeat(1_000))).toEqual(["c"]);
  const seen = await replica.read(({ state }) => Array.from(state.jobs.range(), ([, job]) => job.isSeen));
  expect(seen).toEqual([true, true, true, undefined]);
});

test("status and doctor quote a row's key unchanged, even if it looks like advice", async () => {
  const key = "`raft-node status`";
  const nodes = await nodesOf(1);
  await (await nodes.embed(1, withoutIndex)).commands.add({ [key]: "bad" });
  await nodes.embed(1, withIndex("bad"));
  const argv = vi.spyOn(process, "argv", "get").mockReturnValue(["node", "/usr/bin/raft-node"]);
  onTestFinished(() => argv.mockRestore());
  for (const args of [["status"], ["status", "--json"], ["doctor"], ["doctor", "--json"]])
    await expect.poll(() => nodes.output(...args)).toContain(key);
});

test("status and doctor name an unfinished backfill that the release does not declare", async () => {
  const nodes = await nodesOf(1);
  await nodes.embed(1, withoutIndex, { dataDir: releasedFolder(5, "paused-backfill") });
  await expect
    .poll(() => nodes.output("doctor"))
    .toMatch(/^warning .*see: waiting, 1 row visited; node 1 has not declared it/m);
  expect(await nodes.output("status")).toMatch(/^backfill see +waiting/m);
});

test("a follower that forwards no commands still gets its index, and keeps it when it is recovered alone", async () => {
  const nodes = await nodesOf(3);
  const options = { members: nodes.members, forwarding: "refuse" };
  const replicas = await Promise.all([1, 2, 3].map((id) => nodes.embed(id, withoutIndex, options)));
  const leaderOf = () => replicas.find(({ node }) => node.isLeader) ?? expect.fail();
  await expect.poll(() => leaderOf().commands.add({ a: "mail", b: "print" })).toBeUndefined();
  const id = (Number(leaderOf().node.id) % 3) + 1;
  const follower = await nodes.embed(id, withIndex(), options);
  await expect.poll(() => follower.queries.keysIn("mail", { consistency: "serializable" })).toEqual(["a"]);

  for (const each of [1, 2, 3]) await nodes.stop(each);
  const { status, notes } = await runInProcess(
    "recover",
    nodes.optionsOf(id).dataDir,
    "--confirm",
    "typed",
    "--reuse-cluster-id",
  );
  expect(status, notes).toBe(0);
  const survivor = await nodes.embed(id, withIndex(), {});
  // The lost members never declared it.
  await survivor.waitForBackfill("see");
  expect(await survivor.queries.keysIn("print")).toEqual(["b"]);
});

test("idle groups with indexes sleep, and a group that moves keeps its index and its finished backfill", async () => {
  const nodes = await nodesOf(3);
  const members = nodes.members.slice(0, 2);
  const old = await Promise.all([1, 2].map((id) => nodes.host(id, withoutIndex)));
  const [group] = await Promise.all(old.map((host) => host.createGroup({ id: 7, members })));
  await group?.commands.add({ a: "mail" });
  const hosts = await Promise.all([1, 2].map((id) => nodes.host(id, withIndex())));
  await Promise.all(hosts.map((host) => host.createGroup({ id: 8, members })));
  await hosts[0]?.group(7)?.waitForBackfill("see");
  await hosts[0]?.group(8)?.waitForBackfill("see");
  await expect.poll(() => hosts.map((host) => host.metrics().groups.asleep)).toEqual([2, 2]);

  const spare = await nodes.host(3, withIndex("mail"));
  const endpoints = nodes.members.map(({ address }) => address).join();
  const { status, notes } = await runInProcess(
    "member",
    "drain",
    "1",
    "-e",
    endpoints,
    "--deadline-ms",
    "60000",
  );
  expect(status, notes).toBe(0);
  expect(await spare.group(7)?.queries.keysIn("mail")).toEqual(["a"]);
  await spare.group(7)?.waitForBackfill("see");
  await expect.poll(() => spare.metrics().groups.asleep).toBe(2);
});

test("a command that cannot be sent is certainly not applied, whichever group has filled the stream", async () => {
  let release = (): void => {};
  const released = new Promise<void>((resolve) => (release = resolve));
  const held = z.null().refine(() => released.then(() => true));
  const machine = defineDatabase({
    tables: {},
    commands: { pass: { apply() {} }, hold: { input: held, apply() {} } },
  });
  const nodes = await nodesOf(2);
  const hosts = await Promise.all([1, 2].map((id) => nodes.host(id, machine)));
  const followerOf = async (id: number) => {
    const groups = await Promise.all(hosts.map((host) => host.createGroup({ id, members: nodes.members })));
    const [follower = expect.fail(), leader = expect.fail()] = groups;
    // As a learner, node 1 cannot become the leader by chance.
    const demote = async (): Promise<readonly bigint[]> => {
      if (follower.node.isLeader) await follower.node.transferLeadership(2n);
      if (leader.node.membership.voters.length > 1)
        await leader.node.changeMembership([{ type: "demote", id: 1n }]);
      return leader.node.membership.voters;
    };
    await expect.poll(demote).toEqual([2n]);
    await follower.commands.pass();
    return follower;
  };
  const [busy, other] = await Promise.all([followerOf(1), followerOf(2)]);
  const backlog = Promise.all(Array.from({ length: 1_100 }, () => busy.commands.hold(null)));
  const failure = await other.commands.hold(null, { deadlineMs: 300 }).catch((error: unknown) => error);
  release();
  await backlog;
  expect(failure).toMatchObject({ code: "deadlineExceeded", outcome: "notApplied" });
});

describe("a group that is created while a release deletes previous", () => {
  const deposit = { name: "ada", amount: 1 };

  /** Creates group 7 on these hosts, and returns the replica of the first one once the given node leads. */
  async function create<M extends Machine>(
    hosts: readonly MachineHost<M>[],
    members: TestAddress[],
    leader: bigint,
  ) {
    const groups = await Promise.all(hosts.map((host) => host.createGroup({ id: 7, members })));
    const moveLeader = async (): Promise<bigint | undefined> => {
      await groups.find(({ node }) => node.isLeader)?.node.transferLeadership(leader);
      return groups[0]?.node.leaderId;
    };
    await expect.poll(moveLeader).toBe(leader);
    return groups[0] ?? expect.fail();
  }

  test.each([
    { kind: "durable", previous: durableFromTheStart(), leader: 1n, running: [1, 2] },
    { kind: "durable", previous: durableFromTheStart(), leader: 2n, running: [1, 2] },
    { kind: "in memory", previous: first, leader: 1n, running: [1, 2] },
    { kind: "in memory", previous: first, leader: 1n, running: [1, 2, 3] },
    { kind: "in memory", previous: first, leader: 2n, running: [1, 2, 3] },
  ])("runs on all nodes if previous is $kind, and node $leader of $running leads", async (given) => {
    const nodes = await nodesOf(3);
    const { members } = nodes;
    const hosts = await Promise.all(
      given.running.map((id) => nodes.host(id, asDatabase(id === 1 ? given.previous : undefined))),
    );
    await (await create(hosts, members, given.leader)).commands.deposit(deposit);
    for (const id of [3, 1]) hosts[id - 1] = await nodes.host(id, asDatabase());
    for (const host of hosts)
      expect(await (await host.createGroup({ id: 7, members })).queries.balance("ada")).toBe(1);
  });

  test("takes a command that previous lacks as its first one", async () => {
    const nodes = await nodesOf(2);
    const definition = { tables: plain, commands: { greet: { apply: () => "hello" } } };
    const hosts = await Promise.all([
      nodes.host(1, defineDatabase({ ...definition, previous: durableFromTheStart() })),
      nodes.host(2, defineDatabase(definition)),
    ]);
    expect(await (await create(hosts, nodes.members, 2n)).commands.greet()).toBe("hello");
  });

  test.each([
    {
      title: "begins as a database without a member that has run one",
      returnsWith: asDatabase(),
      hasRun: true,
    },
    {
      title: "begins with previous without a member that has not",
      returnsWith: durableFromTheStart(),
      hasRun: false,
    },
  ])("$title", async ({ returnsWith, hasRun }) => {
    const nodes = await nodesOf(3);
    const { members } = nodes;
    const machine = asDatabase(durableFromTheStart());
    const hosts = await Promise.all([1, 2, 3].map((id) => nodes.host(id, machine)));
    const size = hasRun ? 3 : 2;
    const earlier = await Promise.all(
      hosts.slice(0, size).map((host) => host.createGroup({ id: 6, members: members.slice(0, size) })),
    );
    await expect
      .poll(() => earlier.some(({ stateMachine }) => stateMachine.database?.needsPrevious))
      .toBe(false);
    await nodes.stop(3);
    await (await create(hosts.slice(0, 2), members, 1n)).commands.deposit(deposit);
    const returned = await (await nodes.host<Machine>(3, returnsWith)).createGroup({ id: 7, members });
    await returned.read(() => {});
    expect(returned.stateMachine.ledger).toMatchObject({ isBlank: false, isDatabase: hasRun });
  });
});

test("on LMDB, indexes equal a sorted scan, values stay unique, and a backfill visits each row once", () =>
  checkIndexes(2, async (machineOf) => {
    const nodes = await nodesOf(3);
    const running = new Map<bigint, MachineGroup<ModelMachine>>();
    const options = { members: nodes.members, nodeLimits: NODE_LIMITS };
    const node = (id: bigint) => running.get(id) ?? expect.fail();
    const restart = async (id: bigint) =>
      running.set(id, await nodes.embed(Number(id), machineOf(id), options));
    const ids = [1n, 2n, 3n];
    await Promise.all(ids.map(restart));
    return {
      node,
      restart,
      leader: () => vi.waitUntil(() => ids.find((id) => node(id).node.isLeader), PATIENT.deadlineMs),
      tick: (ticks) => sleep(ticks * TICK_MS),
      until: (condition) => expect.poll(condition).toBe(true),
      async snapshot(isolated) {
        await nodes.stop(Number(isolated));
        for (const other of ids.filter((id) => id !== isolated).map(node)) {
          await other.commands.purge({ at: -1, selection: {}, limit: 0 });
          await other.node.takeSnapshot();
          await other.node.compact({ upTo: other.stateMachine.appliedIndex });
        }
        await restart(isolated);
      },
      close: async () => void (await Promise.all([1, 2, 3].map(nodes.stop))),
    };
  }));
