import { expect, test, vi } from "vitest";
import {
  defineMachine,
  type HeartbeatTracker,
  type SessionKey,
  trackHeartbeats,
} from "../../../src/database/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { testCluster } from "../../../src/testing.js";
import { delay } from "../../../src/util/delay.js";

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

test.each([
  ["hangs", () => new Promise<void>(() => {}), 1, 0],
  ["throws", () => Promise.reject(new Error("cannot expire")), 9, 1],
])("an expiry that %s delays no later one", async (_, expireBroken, expectedCalls, failing) => {
  await using cluster = await testCluster({ machine, size: 1, logger: SILENT });
  const leader = await cluster.leader();
  const sessions = new Set(["broken"]);
  let calls = 0;
  const expire = (name: string): unknown => {
    if (name !== "broken") return sessions.delete(name);
    calls += 1;
    return expireBroken();
  };
  trackHeartbeats(leader, { timeoutMs: 1_000, sessions: () => sessions, key: String, expire });
  await cluster.tick(300);
  sessions.add("later");
  await cluster.tick(12);
  expect([...sessions]).toEqual(["broken"]);
  expect([calls, leader.machine.leaderTasks.failing]).toEqual([expectedCalls, failing]);
});

test("a session is not expired again because a slow list still has it", async () => {
  await using cluster = await testCluster({ machine, size: 1 });
  const leader = await cluster.leader();
  const sessions = new Set(["silent"]);
  const expire = vi.fn((name: string) => delay(leader.clock, 150).then(() => sessions.delete(name)));
  const list = (): Promise<string[]> => {
    const listed = [...sessions];
    return delay(leader.clock, 100).then(() => listed);
  };
  trackHeartbeats(leader, { timeoutMs: 1_000, sessions: list, key: String, expire });
  await cluster.tick(40);
  expect(expire).toHaveBeenCalledOnce();
});

test("a heartbeat counts whether its key is a number, a bigint or their digits", async () => {
  await using cluster = await testCluster({ machine, size: 1 });
  const sessions = new Set<SessionKey>([1n, 2, "3", 4n]);
  const tracker = trackHeartbeats(await cluster.leader(), {
    timeoutMs: 1_000,
    sessions: () => sessions,
    key: (session) => session,
    expire: (session) => sessions.delete(session),
  });
  for (let beat = 0; beat < 4; beat += 1) {
    for (const key of [1, "2", 3n]) tracker.record(key);
    await cluster.tick(5);
  }
  expect([...sessions]).toEqual([1n, 2, "3"]);
  expect(() => Reflect.apply(tracker.record, tracker, [undefined])).toThrow(
    "must be a string, a number or a bigint",
  );
});

test("only the leader accepts a heartbeat, also before its task has started", async () => {
  await using cluster = await testCluster({ machine });
  const leader = await cluster.leader();
  for (const node of cluster.nodes) {
    const { record } = trackHeartbeats(node, {
      timeoutMs: 1_000,
      sessions: () => [],
      key: String,
      expire() {},
    });
    if (node === leader) record("broker");
    else expect(() => record("broker")).toThrow(expect.objectContaining({ code: "notLeader" }));
  }
});
