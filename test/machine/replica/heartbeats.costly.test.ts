import { expect, test } from "vitest";
import { defineMachine, type HeartbeatTracker, trackHeartbeats } from "../../../src/machine/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { testCluster } from "../../../src/testing.js";

const machine = defineMachine({ initial: {}, commands: { remove: { apply() {} } } });

test("a silent session expires after a full timeout under the current leader", async () => {
  const sessions = new Set(["failing", "silent", "alive"]);
  const trackers = new Map<bigint, HeartbeatTracker>();
  const expire = (name: string): void => {
    if (name === "failing") throw new Error("cannot expire");
    sessions.delete(name);
  };
  const options = { timeoutMs: 3_000, sessions: () => sessions, key: String, expire };
  await using cluster = await testCluster({
    logger: SILENT,
    machine,
    onOpen: (node) => trackers.set(node.id, trackHeartbeats(node, options)),
  });
  const leadFor = async (id: bigint, ticks: number): Promise<string[]> => {
    await cluster.run((await cluster.leader()).raft.transferLeadership(id));
    for (let tick = 0; tick < ticks; tick += 1) {
      trackers.get(id)?.record("alive");
      await cluster.tick(1);
    }
    return [...sessions];
  };

  for (const id of [1n, 2n, 1n]) expect(await leadFor(id, 29)).toContain("silent");
  expect(await leadFor(1n, 5)).toEqual(["failing", "alive"]);
  expect(() => trackHeartbeats(cluster.node(1), { ...options, timeoutMs: Number.NaN })).toThrow("timeoutMs");
});

test("many silent sessions expire a few at a time, unless a heartbeat arrives meanwhile", async () => {
  const sessions = new Set(Array(10_000).keys());
  const held: (() => void)[] = [];
  await using cluster = await testCluster({ machine });
  const tracker = trackHeartbeats(await cluster.leader(), {
    timeoutMs: 1_000,
    sessions: () => sessions,
    key: Number,
    expire: (id) => new Promise<void>((resolve) => held.push(resolve)).then(() => sessions.delete(id)),
  });
  await cluster.tick(12);
  expect(held.length).toBeLessThan(250);
  for (let id = 250; id < 9_999; id += 1) tracker.record(id);
  while (held.length > 0) {
    for (const release of held.splice(0)) release();
    await cluster.tick(1);
  }
  expect([Math.min(...sessions), Math.max(...sessions), sessions.size]).toEqual([250, 9_998, 9_749]);
});

test("slow expiries do not wait for each other", async () => {
  await using cluster = await testCluster({ machine });
  const held: (() => void)[] = [];
  trackHeartbeats(await cluster.leader(), {
    timeoutMs: 1_000,
    sessions: () => Array(1_000).keys(),
    key: Number,
    expire: () => new Promise<void>((resolve) => held.push(resolve)),
  });
  await cluster.tick(20);
  expect(held).toHaveLength(1_000);
  for (const release of held) release();
});

test("no further expiries start while the earlier ones wait for their commands", async () => {
  await using cluster = await testCluster({ machine });
  const leader = await cluster.leader();
  let calls = 0;
  trackHeartbeats(leader, {
    timeoutMs: 1_000,
    sessions: () => Array(1_000).keys(),
    key: Number,
    expire: (_, options) => {
      calls += 1;
      return leader.commands.remove(undefined, options);
    },
  });
  await cluster.tick(9);
  await leader.commands.remove();
  cluster.partition([leader.id]);
  await cluster.tick(8);
  expect([leader.raft.isLeader, calls]).toEqual([true, 64]);
});

test.each([1, 64, 100])("at most %i expiries run at a time if that is the limit", async (limit) => {
  await using cluster = await testCluster({ machine, size: 1 });
  const sessions = new Set(Array(2 * limit + 1).keys());
  const held: (() => void)[] = [];
  const options = {
    timeoutMs: 1_000,
    sessions: () => sessions,
    key: Number,
    expire: (session: number) =>
      new Promise<void>((resolve) => held.push(resolve)).then(() => sessions.delete(session)),
  };
  const leader = await cluster.leader();
  expect(() => trackHeartbeats(leader, { ...options, maxConcurrentExpiries: 0 })).toThrow("positive integer");
  trackHeartbeats(leader, { ...options, maxConcurrentExpiries: limit });
  for (const inFlight of [limit, limit, 1, 0]) {
    await cluster.tick(15);
    expect(held).toHaveLength(inFlight);
    for (const release of held.splice(0)) release();
  }
});
