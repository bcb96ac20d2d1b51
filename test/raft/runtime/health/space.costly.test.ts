// When disk space is low, a node refuses commands except those that free space, compacts its log, and resumes once there is
// space. Uses real nodes on in-memory ports, whose free space the tests set.

import { expect, test } from "vitest";
import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import type { SpaceState } from "../../../../src/raft/runtime/ports/log.js";
import {
  bootstrapMembership,
  codeOf,
  ELECTION_MS,
  errorOf,
  Group,
  type Station,
} from "../../../support/node-harness.js";
import { bytesOf, textOf } from "../../../support/node-machine.js";
import { holdMachine, refusalOf, resultOf, settledGroup } from "../support.js";

const IDS = [1n, 2n, 3n];

test("a full leader accepts only essential commands", async () => {
  const { group, leader } = await settledGroup();
  leader.log.space.found("full");
  const error = await errorOf(leader.node.propose(bytesOf("more")));
  expect(error.code).toBe("noSpace");
  expect(error.message).toMatch(/free disk space or raise the quota/);
  const response = leader.node.propose(bytesOf("less"), { essential: true });
  await group.settled(response);
  expect(textOf((await response).result)).toMatch(/^less@/);
  leader.log.space.found("exhausted");
  expect(await errorOf(leader.node.propose(bytesOf("less"), { essential: true }))).toMatchObject({
    code: "noSpace",
    message: expect.stringContaining("even deletes are refused"),
  });
  await group.stop();
});

test("the state machine is notified when space runs low and when it recovers", async () => {
  const { group, follower } = await settledGroup();
  const states: SpaceState[] = [];
  Object.assign(follower.machine, { spaceChanged: (state: SpaceState) => states.push(state) });
  for (const state of ["ok", "full", "full", "ok"] as const) follower.log.space.found(state);
  expect(states).toEqual(["full", "ok"]);
  await group.stop();
});

test("a full leader transfers to a member with free space, without flapping", async () => {
  const { group, leader, follower, other } = await settledGroup();
  const reportSpace = async (station: Station, state: SpaceState) => {
    station.log.space.found(state);
    await group.clock.advance(ELECTION_MS);
  };
  await group.clock.advance(60_000);
  for (const station of [other, follower, leader]) await reportSpace(station, "full");
  expect(leader.node.isLeader).toBe(true);
  await reportSpace(follower, "ok");
  await reportSpace(leader, "full");
  expect(follower.node.isLeader).toBe(true);
  expect(await group.propose(follower.id, "more")).toMatch(/^more@/);

  await reportSpace(leader, "ok");
  await reportSpace(follower, "full");
  expect(follower.node.isLeader).toBe(true);
  await group.clock.advance(60_000);
  await reportSpace(follower, "full");
  expect(leader.node.isLeader).toBe(true);
  // Its earlier time as leader does not count.
  await reportSpace(follower, "ok");
  await reportSpace(leader, "full");
  expect(leader.node.isLeader).toBe(true);
  await group.stop();
});

test("a full leader retries a failed transfer only every ten seconds", async () => {
  const { group, leader } = await settledGroup();
  await group.clock.advance(60_000);
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgTimeoutNow;
  const tries: number[] = [];
  for (let second = 0; second <= 20; second += 1) {
    const before = leader.warnings.length;
    leader.log.space.found("full");
    if (leader.warnings.slice(before).some((warning) => warning.startsWith("transferring leadership")))
      tries.push(second);
    await group.clock.advance(1_000);
  }
  expect(tries).toEqual([0, 10, 20]);
  await group.stop();
});

test("a full leader waits until a member can take over, and then transfers", async () => {
  const { group, leader } = await settledGroup();
  await group.clock.advance(60_000);
  // The followers are alive but receive no entries.
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgAppend;
  const written = leader.node.propose(bytesOf("a"));
  await group.clock.advance(300);
  leader.log.space.found("full");
  await group.clock.advance(ELECTION_MS);
  expect(leader.node.isLeader).toBe(true);
  group.network.heal();
  await group.settled(written);
  await group.clock.advance(300);
  leader.log.space.found("full");
  await group.clock.advance(300);
  expect(leader.node.isLeader).toBe(false);
  await group.stop();
});

test("a full leader does not interfere with a manual transfer", async () => {
  const { group, leader, follower, other } = await settledGroup();
  await group.clock.advance(60_000);
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgTimeoutNow;
  for (const { id } of [follower, other]) {
    const requested = codeOf(leader.node.transferLeadership(id, { deadlineMs: ELECTION_MS }));
    await group.clock.settle();
    expect(() => leader.log.space.found("full")).not.toThrow();
    expect(leader.node.status().transferringTo).toBe(id);
    leader.log.space.found("ok");
    await group.settled(requested);
    expect(await requested).toBe("deadlineExceeded");
  }
  await group.stop();
});

test("while space is low, the state's files are compacted at most once a minute", async () => {
  const { group, leader } = await settledGroup();
  let calls = 0;
  const compactFile = async () => {
    calls += 1;
    throw new Error("no space left");
  };
  Object.assign(leader.machine, { compactFile });
  leader.log.space.found("ok", true);
  expect(calls).toBe(0);
  for (let checks = 0; checks < 3; checks += 1) leader.log.space.found("full");
  expect(calls).toBe(1);
  group.clock.jump(59_999);
  leader.log.space.found("full");
  expect(calls).toBe(1);
  group.clock.jump(1);
  leader.log.space.found("exhausted");
  expect(calls).toBe(2);
  await group.stop();
});

test.each([
  { began: "full", found: undefined, first: 2n },
  { began: "exhausted", found: undefined, first: 2n },
  { began: "ok", found: "full", first: 2n },
  { began: "ok", found: "exhausted", first: 2n },
  { began: "full", found: "ok", first: 1n },
] as const)(
  "only a node with free space campaigns without extra delay: %o",
  async ({ began, found, first }) => {
    const group = await Group.of([]);
    const options = (id: bigint) => {
      const minElectionTick = 10 + 3 * Number(id);
      return { raft: { minElectionTick, maxElectionTick: minElectionTick + 1 } };
    };
    for (const id of IDS) await group.add(id, bootstrapMembership(IDS), options(id));
    const crashed = group.crash(1n);
    const log = crashed.log.afterCrash();
    log.space.found(began);
    Object.assign(log, { afterCrash: () => log });
    Object.assign(crashed.log, { afterCrash: () => log });
    await group.restart(crashed, options(1n));
    if (found !== undefined) log.space.found(found);
    expect((await group.elect()).id).toBe(first);
    await group.stop();
  },
);

test("a full leader still serves reads and membership changes", async () => {
  const { group, leader, follower } = await settledGroup();
  leader.log.space.found("full");
  expect(await resultOf(group, leader.node.readIndex())).toBeGreaterThan(0n);
  expect((await resultOf(group, leader.node.removeNode(follower.id))).voters).toHaveLength(2);
  await group.stop();
});

test("commands are accepted again once there is space, and listeners are notified", async () => {
  const { group, leader } = await settledGroup();
  const reported: SpaceState[] = [];
  leader.node.on("space", ({ state }) => reported.push(state));
  for (const state of ["full", "full", "ok", "ok"] as const) leader.log.space.found(state);
  expect(reported).toEqual(["full", "ok"]);
  expect(leader.node.status().space).toBe("ok");
  expect(await group.propose(leader.id, "more")).toMatch(/^more@/);
  await group.stop();
});

test.each([
  ["while space is low", "full", false],
  ["while the log is large but commands are still accepted", "ok", true],
] as const)("each check shortens the log's tail %s", async (_, state, isLogLarge) => {
  const { group, leader } = await settledGroup({ compaction: { afterEntries: 1000, keepEntries: 8 } });
  for (let nth = 0; nth < 20; nth += 1) await group.propose(leader.id, `c${nth}`);
  const kept: number[] = [];
  for (let checks = 0; checks < 5; checks += 1) {
    leader.log.space.found(state, isLogLarge);
    await group.clock.advance(100);
    const { firstIndex, applied } = leader.node.status();
    kept.push(Number(applied - firstIndex) + 1);
  }
  expect(kept).toEqual([4, 2, 1, 0, 0]);
  leader.log.space.found("ok");
  for (let nth = 0; nth < 20; nth += 1) await group.propose(leader.id, `d${nth}`);
  const { firstIndex, applied } = leader.node.status();
  expect(applied - firstIndex).toBe(19n);
  await group.stop();
});

test.each([
  { inMemory: false, snapshots: 0 },
  { inMemory: true, snapshots: 1 },
])("while space is low, the log is compacted once the state is safe: %o", async (given) => {
  const compaction = { afterEntries: 1000, keepEntries: 8, snapshots: "always" } as const;
  const group = await Group.led([1n], { compaction });
  const { log, machine, node } = group.at(1n);
  Object.assign(machine, { inMemory: given.inMemory });
  machine.lazy = given.inMemory;
  for (let nth = 0; nth < 20; nth += 1) await group.propose(1n, `c${nth}`);
  for (let checks = 0; checks < 3; checks += 1) {
    log.space.found("full");
    await group.clock.advance(100);
  }
  const { applied, firstIndex } = node.status();
  expect(applied - firstIndex).toBeLessThan(4n);
  expect(node.metrics.counters.snapshotsCreated).toBe(given.snapshots);
  await group.stop();
});

test("a node that starts without space does not compact unwritten entries", async () => {
  const group = await Group.of([1n]);
  const station = group.at(1n);
  station.log.space.found("exhausted");
  await group.elect();
  await group.clock.advance(300);
  expect(station.node.status()).toMatchObject({ state: "running", space: "exhausted" });
  await group.stop();
});

test("a restarted node can compact its log before it applies anything", async () => {
  const options = { compaction: { afterEntries: 1000, keepEntries: 8 } };
  const group = await Group.led([1n], options);
  for (let nth = 0; nth < 20; nth += 1) await group.propose(1n, `c${nth}`);
  const { node, log } = await group.restart(group.crash(1n), options);
  const { applied } = node.status();
  log.space.found("exhausted");
  await group.clock.settle();
  expect(applied - node.status().firstIndex).toBeLessThan(4n);
  expect((await resultOf(group, node.compact())).firstIndex).toBe(applied + 1n);
  await group.stop();
});

test("a full follower accepts entries, and an exhausted one waits for space", async () => {
  const { group, leader, follower } = await settledGroup();
  follower.log.space.found("full");
  // The leader has free space, so the caller is redirected there.
  expect((await errorOf(follower.node.propose(bytesOf("a")))).leaderHint).toBe(leader.id);
  await group.propose(leader.id, "a");
  await group.clock.advance(300);
  expect(follower.machine.commands).toEqual(["a"]);
  follower.log.space.found("exhausted");
  const lastIndex = follower.node.status().lastIndex;
  await group.propose(leader.id, "b");
  await group.clock.advance(3_000);
  expect(follower.node.status()).toMatchObject({ lastIndex, leaderId: leader.id, state: "running" });
  follower.log.space.found("ok");
  await group.clock.advance(3_000);
  expect(follower.machine.commands).toEqual(["a", "b"]);
  await group.stop();
});

/** Restarts a node so that the test decides whether a write of its state has stalled. */
async function stallable(group: Group, id: bigint) {
  const write = { hasStalled: false };
  const station = await group.restart(group.crash(id), { isStateStalled: () => write.hasStalled });
  await group.elect();
  await group.clock.advance(ELECTION_MS);
  return { ...station, write };
}

test("a follower drops appends only while its state's write has stalled and its log is large", async () => {
  const { group, leader, follower } = await settledGroup();
  const { log, machine, node, write } = await stallable(group, follower.id);
  const receives = async (command: string, hasStalled: boolean, isLogLarge: boolean): Promise<boolean> => {
    write.hasStalled = hasStalled;
    log.space.found("ok", isLogLarge);
    await group.propose(leader.id, command);
    await group.clock.advance(3 * ELECTION_MS);
    return node.status().lastIndex === leader.node.status().lastIndex;
  };
  expect(await receives("a", false, true)).toBe(true);
  expect(await receives("b", true, false)).toBe(true);
  expect(await receives("c", true, true)).toBe(false);
  expect(node.status()).toMatchObject({ leaderId: leader.id, space: "ok" });
  expect(await receives("d", false, true)).toBe(true);
  expect(machine.commands).toEqual(["a", "b", "c", "d"]);
  await group.stop();
});

test.for(["applies", "hangs"])(
  "a sole voter that %s appends nothing to a large log until its stalled write returns",
  async (apply) => {
    const group = await Group.led([1n]);
    const station = await stallable(group, 1n);
    const { log, machine, node, write } = station;
    const release = apply === "hangs" ? holdMachine(station) : () => {};
    write.hasStalled = true;
    log.space.found("ok", true);
    const { lastIndex } = node.status();
    for (const command of ["a", "b", "c"]) {
      const error = await refusalOf(group, node.propose(bytesOf(command), { deadlineMs: ELECTION_MS }));
      expect(error.outcome).toBe("notApplied");
    }
    const waiting = node.propose(bytesOf("d"));
    await group.clock.advance(ELECTION_MS);
    expect(node.status().lastIndex).toBe(lastIndex);
    write.hasStalled = false;
    release();
    await resultOf(group, waiting);
    expect(machine.commands).toEqual(["d"]);
    await group.stop();
  },
);

test("a leader with a stalled write and a large log transfers its leadership", async () => {
  const { group, leader, follower } = await settledGroup();
  const { id, log, node, write } = await stallable(group, follower.id);
  await resultOf(group, leader.node.transferLeadership(id));
  await group.propose(id, "a");
  write.hasStalled = true;
  log.space.found("ok", true);
  await group.clock.advance(ELECTION_MS);
  expect(node.isLeader).toBe(false);
  const { lastIndex } = node.status();
  expect(await group.propose((await group.elect()).id, "b")).toMatch(/^b@/);
  expect(node.status().lastIndex).toBe(lastIndex);
  await group.stop();
});
