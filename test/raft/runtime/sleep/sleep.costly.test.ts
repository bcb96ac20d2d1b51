// Tests when idle groups sleep and what wakes them, with real nodes on in-memory ports.

import { expect, test } from "vitest";
import type { Message } from "../../../../src/gen/eraftpb_pb.js";
import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import {
  bootstrapMembership,
  ELECTION_MS,
  errorOf,
  Group,
  type Station,
  type TestOptions,
  TICK_MS,
} from "../../../support/node-harness.js";
import { TestLiveness } from "../../../support/node-liveness.js";
import { bytesOf } from "../../../support/node-machine.js";
import { resultOf } from "../support.js";

const IDS = [1n, 2n, 3n];
/** A group sleeps after it has been idle for this long. */
const QUIET_MS = 2 * ELECTION_MS;

const isAsleep = ({ node }: Station): boolean => node.status().asleep;

async function sleepingGroup(options: TestOptions = {}, ids = IDS) {
  const liveness = new TestLiveness();
  const group = await Group.led(ids, { liveness, ...options });
  await group.clock.advance(QUIET_MS);
  const leader = group.leader();
  const [follower, other] = group.stations.filter((station) => station !== leader);
  if (leader === undefined || follower === undefined || other === undefined)
    throw new Error("the group has no leader or too few followers");
  expect(group.stations.map(isAsleep)).toEqual(ids.map(() => true));
  return { group, liveness, leader, follower, other };
}

function messagesSent(group: Group): number {
  return group.stations.reduce(
    (sum, { events }) => sum + events.filter((event) => /^send/.test(event)).length,
    0,
  );
}

test("an idle group sends nothing and has no timers", async () => {
  const { group, liveness, leader } = await sleepingGroup();
  expect(group.clock.timerCount).toBe(0);
  const before = messagesSent(group);
  await group.clock.advance(100 * ELECTION_MS);
  expect(messagesSent(group)).toBe(before);
  expect(group.stations.map(({ node }) => node.leaderId)).toEqual(IDS.map(() => leader.id));
  await group.stop();
  expect(liveness.isWatched).toBe(false);
});

test("a sleeping group serves writes and reads without a tick", async () => {
  const { group, leader, follower } = await sleepingGroup();
  const ticks = () => group.stations.map(({ node }) => node.metrics.counters.ticks);
  const before = { ticks: ticks(), messages: messagesSent(group) };
  const written = leader.node.propose(bytesOf("x"));
  await group.clock.settle();
  const { index } = await written;
  await group.clock.advance(QUIET_MS);
  // Each follower gets the entry, acknowledges it, and learns of the commit.
  expect(messagesSent(group) - before.messages).toBe(6);
  expect(group.stations.map(({ machine }) => machine.commands)).toEqual(IDS.map(() => ["x"]));
  const reads = Promise.all([leader.node.readIndex(), follower.node.readIndex()]);
  await group.clock.settle();
  expect(await reads).toEqual([index, index]);
  await group.clock.advance(QUIET_MS);
  expect(ticks()).toEqual(before.ticks);
  await group.stop();
});

test.each<[string, (message: Message) => boolean]>([
  ["entries", ({ entries }) => entries.length > 0],
  ["acknowledgements", ({ msgType }) => msgType === MessageType.MsgAppendResponse],
  ["commit notices", ({ msgType, entries }) => msgType === MessageType.MsgAppend && entries.length === 0],
])("a sleeping group completes a write whose %s were lost silently", async (_, isLost) => {
  const { group, leader } = await sleepingGroup();
  const lostAtMs = group.clock.nowMs();
  for (const id of IDS) {
    const inbox = group.network.inboxOf(id);
    const step = inbox.step.bind(inbox);
    inbox.step = (messages) =>
      step(messages.filter((each) => group.clock.nowMs() > lostAtMs || !isLost(each)));
  }
  const written = leader.node.propose(bytesOf("x"));
  await group.clock.advance(ELECTION_MS / 2);
  expect(group.stations.map(({ machine }) => machine.commands)).toEqual(IDS.map(() => ["x"]));
  await written;
  await group.stop();
});

test("a new leader is elected as soon as the leader's process is lost, every time", async () => {
  const { group, liveness, ...first } = await sleepingGroup();
  let { leader } = first;
  for (let times = 0; times < 3; times += 1) {
    const { term } = leader.node.status();
    await group.clock.advance(ELECTION_MS);
    group.crash(leader.id);
    liveness.lose(leader.id);
    await group.clock.settle();
    const successor = group.leader();
    if (successor === undefined) throw new Error("the group has no leader");
    expect(successor.node.status().term).toBe(term + 1n);
    expect(group.stations.map(({ node }) => node.leaderId)).toEqual([successor.id, successor.id]);
    await group.clock.advance(QUIET_MS);
    expect(group.stations.every(isAsleep)).toBe(true);
    const returned = await group.restart(leader);
    liveness.revive(leader.id);
    await group.clock.settle();
    expect(returned.node.leaderId).toBe(successor.id);
    await group.clock.advance(QUIET_MS);
    expect(group.stations.every(isAsleep)).toBe(true);
    leader = successor;
  }
  await group.stop();
});

test.each([
  { preVote: true, later: 0 },
  { preVote: true, later: 1 },
  { preVote: false, later: 0 },
  { preVote: false, later: 1 },
])("the successor retries with voters that learn of the loss later: %o", async ({ preVote, later }) => {
  const group = await Group.of([], { raft: { preVote } });
  const views = new Map(IDS.map((id) => [id, new TestLiveness()]));
  for (const [id, liveness] of views) await group.add(id, bootstrapMembership(IDS), { liveness });
  const { id: lost } = await group.elect();
  await group.clock.advance(QUIET_MS + ELECTION_MS);
  expect(group.stations.every(isAsleep)).toBe(true);
  group.crash(lost);
  const others = IDS.filter((id) => id !== lost);
  views.get(others[1 - later] ?? 0n)?.lose(lost);
  await group.clock.advance(TICK_MS / 2);
  views.get(others[later] ?? 0n)?.lose(lost);
  await group.clock.advance(4 * TICK_MS);
  expect(group.leader()).toBeDefined();
  await group.stop();
});

test("a sleeping leader with a full disk transfers leadership only after a call", async () => {
  const { group, leader } = await sleepingGroup();
  await group.clock.advance(60_000);
  leader.log.space.found("full");
  await group.clock.settle();
  expect(group.stations.every(isAsleep)).toBe(true);
  expect((await errorOf(leader.node.propose(bytesOf("x")))).code).toBe("noSpace");
  await group.clock.advance(TICK_MS);
  leader.log.space.found("full");
  await group.clock.advance(TICK_MS);
  expect(leader.node.isLeader).toBe(false);
  const next = await group.elect();
  expect(await group.propose(next.id, "x")).toMatch(/^x@/);
  await group.stop();
});

test("the last named successor takes over from a leader that is lost while awake", async () => {
  const { group, liveness, leader } = await sleepingGroup();
  leader.node.internals.wake();
  await group.clock.settle();
  expect(group.stations.some(isAsleep)).toBe(false);
  group.crash(leader.id);
  // After the last heartbeat, but before any follower's election timeout.
  await group.clock.advance(ELECTION_MS - TICK_MS);
  expect(group.leader()).toBeUndefined();
  await group.clock.advance(TICK_MS - 1);
  group.clock.jump(TICK_MS);
  liveness.lose(leader.id);
  await group.clock.settle();
  expect(group.leader()).toBeDefined();
  await group.stop();
});

test("no vote is granted while the lost leader may hold a lease", async () => {
  const { group, liveness, leader, follower } = await sleepingGroup({ leaseReads: true });
  await group.settled(leader.node.readIndex());
  await group.clock.advance(QUIET_MS);
  const { term } = leader.node.status();
  // This happens when a process restarts immediately.
  liveness.lose(leader.id);
  liveness.revive(leader.id);
  await group.clock.settle();
  expect(follower.node.status().term).toBe(term);
  await group.clock.advance(QUIET_MS);
  expect(group.leader()).toBe(leader);
  expect(leader.node.status().term).toBe(term);
  await group.stop();
});

test("a leader that fails while its process lives is replaced at once", async () => {
  const { group, leader } = await sleepingGroup();
  leader.node.fail(new Error("its disk is gone"));
  await group.clock.settle();
  const successor = group.leader();
  expect(successor).toBeDefined();
  expect(successor).not.toBe(leader);
  await group.stop();
});

test("a leader steps down if its followers fail after a write while their processes live", async () => {
  const { group, leader } = await sleepingGroup();
  const written = leader.node.propose(bytesOf("x"));
  await group.clock.advance(ELECTION_MS);
  await written;
  const followers = group.stations.filter((member) => member !== leader);
  for (const { node } of followers) node.fail(new Error("it cannot apply the write"));
  await group.clock.advance(3 * ELECTION_MS);
  expect(leader.node.isLeader).toBe(false);
  expect(followers.map(({ node }) => node.isIdle)).toEqual([false, false]);
  await group.stop();
});

test("a vanished leader is detected on the next call to any member", async () => {
  const { group, leader, follower } = await sleepingGroup();
  group.crash(leader.id);
  await group.clock.advance(10 * ELECTION_MS);
  expect(follower.node.leaderId).toBe(leader.id);
  expect((await errorOf(follower.node.propose(bytesOf("x")))).code).toBe("notLeader");
  await group.clock.advance(2 * ELECTION_MS);
  expect(group.leader()).toBeDefined();
  await group.stop();
});

test("a group sleeps without a lost member, and catches it up when it returns", async () => {
  const { group, liveness, leader, follower } = await sleepingGroup();
  const crashed = group.crash(follower.id);
  liveness.lose(follower.id);
  await group.propose(leader.id, "x");
  await group.clock.advance(QUIET_MS);
  expect(group.stations.every(isAsleep)).toBe(true);
  const returned = await group.restart(crashed);
  liveness.revive(follower.id);
  await group.clock.advance(QUIET_MS);
  expect(returned.machine.commands).toEqual(["x"]);
  expect(group.stations.every(isAsleep)).toBe(true);
  await group.stop();
});

test("a leader without a live majority wakes and steps down", async () => {
  const { group, liveness, leader, follower, other } = await sleepingGroup();
  group.crash(follower.id);
  liveness.lose(follower.id);
  await group.clock.settle();
  expect(isAsleep(leader)).toBe(true);
  group.crash(other.id);
  liveness.lose(other.id);
  await group.clock.advance(2 * ELECTION_MS);
  expect(leader.node.isLeader).toBe(false);
  await group.stop();
});

test("a group does not sleep if a member does not support it", async () => {
  const liveness = new TestLiveness();
  const group = await Group.led([1n, 2n], { liveness });
  await group.add(3n, undefined, { liveness: undefined });
  await group.settled(
    group.leader()?.node.addLearner(3n, "node-3:7000") ?? Promise.reject(new Error("no leader")),
  );
  await group.clock.advance(10 * ELECTION_MS);
  expect(group.stations.some(isAsleep)).toBe(false);
  await group.stop();
});

test("a group falls asleep under the same leader despite lost sleep messages", async () => {
  const liveness = new TestLiveness();
  const group = await Group.led(IDS, { liveness });
  const leader = group.leader();
  const isAboutSleep = ({ msgType, context }: Message): boolean =>
    (msgType === MessageType.MsgHeartbeat || msgType === MessageType.MsgHeartbeatResponse) &&
    context.length > 1;
  let left = 12;
  group.network.filter = (message) => !isAboutSleep(message) || left-- % 2 === 0 || left < 0;
  leader?.node.internals.wake();
  await group.clock.advance(10 * ELECTION_MS);
  expect(left).toBeLessThan(0);
  expect(group.stations.every(isAsleep)).toBe(true);
  expect(group.leader()).toBe(leader);
  await group.stop();
});

test("a follower that wakes alone wakes its leader without causing an election", async () => {
  const { group, leader, follower } = await sleepingGroup();
  const { term } = leader.node.status();
  leader.node.internals.markInUse();
  await follower.node.leaderKnown();
  await group.clock.settle();
  expect(isAsleep(follower), "the follower sleeps").toBe(false);
  expect(isAsleep(leader), "the leader sleeps").toBe(false);
  await group.clock.advance(QUIET_MS + TICK_MS);
  expect(group.stations.every(isAsleep)).toBe(true);
  expect(leader.node.status()).toMatchObject({ role: "leader", term });
  await group.stop();
});

test("a node sleeps while it waits to be added to a group", async () => {
  const liveness = new TestLiveness();
  const group = await Group.led(IDS, { liveness });
  const newNode = await group.add(4n);
  await group.clock.advance(TICK_MS);
  expect(isAsleep(newNode)).toBe(true);
  const added = group.leader()?.node.addLearner(4n, "node-4:7000") ?? Promise.reject(new Error("no leader"));
  await group.settled(added);
  await group.clock.advance(QUIET_MS);
  expect(newNode.node.status()).toMatchObject({ role: "learner", asleep: true });
  await group.stop();
});

test.each([
  { wasAway: false, restarted: false },
  { wasAway: false, restarted: true },
  { wasAway: true, restarted: false },
  { wasAway: true, restarted: true },
])("a removed member sleeps and lets the others sleep: %o", async ({ wasAway, restarted }) => {
  const { group, liveness, leader, follower } = await sleepingGroup();
  if (wasAway) {
    group.crash(follower.id);
    liveness.lose(follower.id);
  }
  await group.settled(leader.node.removeNode(follower.id));
  await group.clock.advance(QUIET_MS);
  // After a restart, no node remembers which members were removed.
  if (restarted) for (const { id } of group.membersOf(leader)) await group.restart(group.crash(id));
  if (wasAway) {
    await group.restart(follower);
    liveness.revive(follower.id);
  }
  await group.clock.advance(2 * QUIET_MS + ELECTION_MS);
  expect(group.stations.map(isAsleep)).toEqual(IDS.map(() => true));
  expect(group.node(follower.id).isMember).toBe(false);
  const before = messagesSent(group);
  expect((await errorOf(group.node(follower.id).readIndex())).code).toBe("notMember");
  await group.clock.advance(10 * ELECTION_MS);
  expect(messagesSent(group)).toBe(before);
  await group.stop();
});

test("a removed member that is added again wakes", async () => {
  const { group, leader, follower } = await sleepingGroup();
  await group.settled(leader.node.removeNode(follower.id));
  await group.clock.advance(2 * QUIET_MS);
  expect(isAsleep(follower)).toBe(true);
  await group.settled(leader.node.addLearner(follower.id, "node-9:7000"));
  await group.propose(leader.id, "x");
  await group.clock.advance(QUIET_MS);
  expect(follower.machine.commands).toEqual(["x"]);
  expect(group.stations.every(isAsleep)).toBe(true);
  await group.stop();
});

test("a single voter sleeps too", async () => {
  const group = await Group.led([1n], { liveness: new TestLiveness() });
  await group.clock.advance(QUIET_MS);
  expect(group.clock.timerCount).toBe(0);
  expect(await group.propose(1n, "x")).toMatch(/^x@/);
  await group.stop();
});

test("members still count as active for a membership change after a long sleep", async () => {
  const { group, leader, follower } = await sleepingGroup();
  await group.clock.advance(100 * ELECTION_MS);
  expect((await resultOf(group, leader.node.removeNode(follower.id))).voters).not.toContain(follower.id);
  await group.stop();
});

test("a member silent since the group woke is inactive, even if its process lives", async () => {
  const { group, leader, follower, other } = await sleepingGroup();
  group.network.isolate(follower.id);
  await group.propose(leader.id, "x");
  await group.clock.advance(2 * ELECTION_MS);
  expect((await resultOf(group, errorOf(leader.node.removeNode(other.id)))).code).toBe("membershipRefused");
  await group.stop();
});

test.each([1n, 2n])(
  "a leader that briefly seemed lost keeps leading when node %s wakes the group",
  async (id) => {
    const { group, liveness, leader } = await sleepingGroup();
    // The responses of node 3 are the last to arrive.
    await group.settled(leader.node.transferLeadership(3n));
    await group.propose(3n, "x");
    const { term } = group.node(3n);
    liveness.lose(3n);
    await group.clock.settle();
    liveness.revive(3n);
    await group.clock.advance(4 * ELECTION_MS);
    expect(group.stations.every(isAsleep)).toBe(true);
    await group.settled(group.node(id).readIndex());
    await group.clock.advance(QUIET_MS);
    expect(group.stations.map(({ node }) => [node.leaderId, node.term])).toEqual(IDS.map(() => [3n, term]));
    await group.stop();
  },
);

test("a response from an earlier sleep round does not put the leader to sleep", async () => {
  const { group, leader, follower } = await sleepingGroup();
  const isToSleep = ({ msgType, context }: Message) =>
    msgType === MessageType.MsgHeartbeat && context.length > 1;
  const late: Message[] = [];
  group.network.filter = (message) => {
    const { from, msgType, context } = message;
    if (from === follower.id && msgType === MessageType.MsgHeartbeatResponse && context.length > 1)
      late.push(message);
    return true;
  };
  leader.node.internals.wake();
  await group.clock.advance(QUIET_MS);
  const [response] = late;
  if (response === undefined) throw new Error("the follower never acknowledged a sleep request");
  leader.node.internals.wake();
  await group.clock.settle();
  // Drop the message silently, because the network would report a known loss to the leader.
  const inbox = group.network.inboxOf(follower.id);
  const step = inbox.step.bind(inbox);
  let lost = 0;
  inbox.step = (messages) => {
    if (messages.some(isToSleep)) lost += 1;
    else step(messages);
  };
  for (let ticks = 0; ticks < 20 && lost === 0; ticks += 1) await group.clock.advance(TICK_MS);
  expect(lost).toBe(1);
  group.network.inboxOf(leader.id).step([response]);
  await group.clock.settle();
  expect(isAsleep(follower), "the follower sleeps").toBe(false);
  expect(isAsleep(leader), "the leader sleeps").toBe(false);
  await group.stop();
});
