import { inspect, isDeepStrictEqual } from "node:util";
import { expect, test, vi } from "vitest";
import { z } from "zod";
import { defineMachine, type LeaderContext } from "../../../src/database/index.js";
import {
  encodeCommand,
  encodeEnableVersion,
  encodeSetup,
} from "../../../src/database/ledger/entry-format.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { testCluster } from "../../../src/testing.js";
import { durableFromTheStart } from "../command-machines/migration/releases.js";

const machine = defineMachine({
  initial: { total: 0 },
  commands: { add: { input: z.number(), apply: (state, amount) => (state.total += amount) } },
  queries: { total: (state) => state.total },
});

test("commands in flight during a leader crash are applied exactly once", async () => {
  await using cluster = await testCluster({ machine });
  const leader = await cluster.leader();
  const caller = cluster.node((leader.id % 3n) + 1n);
  // The leader dies when it has applied the commands, before their responses can leave.
  void leader
    .changes()
    .next()
    .then(() => cluster.crash(leader.id));

  expect(await Promise.all([1, 2, 3].map((amount) => caller.commands.add(amount)))).toEqual([1, 3, 6]);
  expect([cluster.nodes.length, await caller.queries.total()]).toEqual([2, 6]);
});

test("a test cluster fails a reader that changes the state", async () => {
  await using cluster = await testCluster({ machine });
  const node = await cluster.leader();
  expect(await node.read(({ state }) => structuredClone(state))).toEqual({ total: 0 });
  const change = node.read(({ state }) => Object.assign(state, { total: 1 }));
  await expect(change).rejects.toThrow("only inside a command handler");
});

test("assertions compare and print the rows that tables had when the state was read", async () => {
  await using cluster = await testCluster({ machine: durableFromTheStart(1), size: 1 });
  const node = await cluster.leader();
  const before = node.state;
  await node.commands.deposit({ name: "ada", amount: 5 });
  const after = node.state;
  await node.commands.ping();

  expect(after).not.toEqual(before);
  expect(after).toEqual(node.state);
  expect([isDeepStrictEqual(after, before), isDeepStrictEqual(after, node.state)]).toEqual([false, true]);
  expect(inspect(after)).toBe("{ balances: Map(1) { 'ada' => 5 } }");
});

test("a table that a test has kept reads the node's current rows", async () => {
  await using cluster = await testCluster({ machine: durableFromTheStart(1), size: 1 });
  const node = await cluster.leader();
  const { balances } = node.state;
  await node.commands.deposit({ name: "ada", amount: 5 });
  expect(balances.get("ada")).toBe(5);
});

test("a first command that fails while the initial state is recorded is known not to be applied", async () => {
  await using cluster = await testCluster({ machine });
  const leader = await cluster.leader();
  cluster.partition(
    [leader.id],
    [1n, 2n, 3n].filter((id) => id !== leader.id),
  );
  const controller = new AbortController();
  const calls = [{ deadlineMs: 900 }, { deadlineMs: 200 }, { signal: controller.signal }].map((options) =>
    leader.commands.add(1, options).catch((error: unknown) => error),
  );
  controller.abort();
  expect(await Promise.all(calls)).toMatchObject(
    ["noLeader", "noLeader", "aborted"].map((code) => ({ code, mayBeApplied: false })),
  );
});

test("raw bytes that look like entries of the library stop no node", async () => {
  await using cluster = await testCluster({ logger: SILENT, machine });
  const leader = await cluster.leader();
  const id = { session: "s".repeat(16), sequence: 1n, finishedBelow: 1n, knownRevision: 0n };
  const propose = (data: Uint8Array) => cluster.run(leader.raft.propose(data));
  for (const data of [
    encodeSetup(99, "{}"),
    encodeSetup(2, ""),
    encodeEnableVersion(0xffff),
    encodeCommand(id, 0, "", "unknown", ""),
  ])
    await expect(propose(data)).rejects.toMatchObject({ code: "invalidArgument" });
  const texts = ["{", "null", '{"names":[1]}', '{"names":[],"values":5}', '{"$":"map","v":{"length":4e9}}'];
  for (const text of texts) {
    for (const format of [1, 2])
      expect(String((await propose(encodeSetup(format, text))).result)).toMatch(/^I/);
  }
  expect(String((await propose(encodeCommand(id, 0, "", "add", "{"))).result)).toMatch(/^F/);
  expect([await leader.commands.add(1), await cluster.node(2).queries.total()]).toEqual([1, 1]);
});

test("whileLeader starts after earlier entries are applied, and aborts on a partition", async () => {
  const runs: (LeaderContext & { id: bigint; total: number })[] = [];
  await using cluster = await testCluster({
    machine,
    onOpen: (node) =>
      node.whileLeader((context) => runs.push({ ...context, id: node.id, total: node.state.total })),
  });
  const first = await cluster.leader();
  await first.commands.add(5);
  cluster.partition(
    [first.id],
    [1n, 2n, 3n].filter((id) => id !== first.id),
  );
  await cluster.tick(50);

  expect(runs.map(({ id, total, signal }) => [id, total, signal.aborted])).toEqual([
    [first.id, 0, true],
    [(await cluster.leader()).id, 5, false],
  ]);
  expect(runs[1]?.term).toBeGreaterThan(runs[0]?.term ?? 0n);
});

test("a whileLeader task that throws is logged and restarted, and close waits for it", async () => {
  const error = vi.fn();
  await using cluster = await testCluster({ size: 1, machine, logger: { ...SILENT, error } });
  const events: string[] = [];
  const task = cluster.node(1).whileLeader(async ({ sleep }) => {
    if (events.push("start") < 3) throw new Error("not yet");
    await sleep(60_000).finally(() => events.push("end"));
  });
  await cluster.tick(10);
  await task.close();

  expect(events).toEqual(["start", "start", "start", "end"]);
  expect(error).toHaveBeenCalledTimes(2);
});

test("a whileLeader task counts as failing between slow failures, until it has recovered or ended", async () => {
  await using cluster = await testCluster({ size: 1, machine, tickIntervalMs: 1_000, logger: SILENT });
  const node = await cluster.leader();
  const { leaderTasks } = node.machine;
  let failingRuns = 3;
  const task = node.whileLeader(async ({ sleep }) => {
    await sleep(failingRuns-- > 0 ? 30_000 : 1_000_000);
    throw new Error("the database has not responded");
  });
  const seen: number[] = [];
  for (let step = 0; step < 8; step += 1) {
    await cluster.tick(22);
    seen.push(leaderTasks.failing);
  }
  expect({ seen, failures: leaderTasks.failures }).toEqual({ seen: [0, 1, 1, 1, 1, 1, 0, 0], failures: 3 });
  await task.close();
  const broken = node.whileLeader(() => Promise.reject(new Error("broken")));
  await cluster.tick(1);
  expect(leaderTasks.failing).toBe(1);
  await broken.close();
  expect(leaderTasks.failing).toBe(0);
});

test("a whileLeader task does not start again before its previous run has ended", async () => {
  await using cluster = await testCluster({ machine });
  const leader = await cluster.leader();
  const finish: (() => void)[] = [];
  leader.whileLeader(() => new Promise<void>((resolve) => finish.push(resolve)));
  await cluster.tick(2);
  for (const id of [(leader.id % 3n) + 1n, leader.id]) {
    await cluster.run(leader.raft.transferLeadership(id));
    await cluster.tick(5);
  }
  expect(finish.length).toBe(1);
  finish[0]?.();
  await cluster.tick(2);
  expect(finish.length).toBe(2);
});

test("a run that ignores its signal is reported, and holds up the next one for only five seconds", async () => {
  const error = vi.fn();
  await using cluster = await testCluster({ machine, logger: { ...SILENT, error } });
  const leader = await cluster.leader();
  const finish: (() => void)[] = [];
  leader.whileLeader(() => new Promise<void>((resolve) => finish.push(resolve)));
  await cluster.tick(2);
  for (const id of [(leader.id % 3n) + 1n, leader.id]) await cluster.run(leader.raft.transferLeadership(id));
  await cluster.tick(51);
  expect([finish.length, leader.machine.leaderTasks.failing]).toEqual([2, 1]);
  expect(error.mock.calls).toEqual([[expect.anything(), expect.stringContaining("ignores its signal")]]);
  finish[0]?.();
  await cluster.tick(1);
  expect(leader.machine.leaderTasks.failing).toBe(0);
});

test.each(["sleep", "command"])(
  "time goes on beside a loop that catches each error of a %s",
  async (call) => {
    await using cluster = await testCluster({ machine, logger: SILENT });
    const leader = await cluster.leader();
    const limit = 5_000;
    let failures = 0;
    leader.whileLeader(async ({ signal, sleep }) => {
      while (failures < limit) {
        try {
          if (call === "command") await leader.commands.add(1, { signal });
          await sleep(1_000);
        } catch {
          failures += 1;
        }
      }
    });
    await cluster.tick(2);
    await cluster.run(leader.raft.transferLeadership((leader.id % 3n) + 1n));
    await cluster.tick(1);
    expect(failures).toBeGreaterThan(0);
    expect(failures).toBeLessThan(limit);
  },
);
