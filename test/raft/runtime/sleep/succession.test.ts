// Tests which node takes over, and when, after the process of a sleeping group's leader is lost. Uses real nodes on in-memory
// ports.

import { expect, test } from "vitest";
import { type Message, MessageType } from "../../../../src/gen/eraftpb_pb.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { addressOf, ELECTION_MS, Group, TICK_MS } from "../../../support/node-harness.js";
import { TestLiveness } from "../../../support/node-liveness.js";

const QUIET_MS = 2 * ELECTION_MS;

const isVoteRequest = ({ msgType }: Message): boolean =>
  msgType === MessageType.MsgRequestPreVote || msgType === MessageType.MsgRequestVote;

async function ledGroup(ids: readonly NodeId[]) {
  const liveness = new TestLiveness();
  const group = await Group.led(ids, { liveness, leaseReads: true });
  const leader = await group.elect();
  const lose = (id: NodeId) => {
    group.crash(id);
    liveness.lose(id);
  };
  return { group, liveness, leader, lose };
}

async function untilAsleep(group: Group): Promise<void> {
  const isAsleep = () => group.stations.every(({ node }) => node.isAsleep);
  for (let ms = 0; ms < 2 * QUIET_MS && !isAsleep(); ms += TICK_MS) await group.clock.advance(TICK_MS);
  expect(isAsleep(), "the group sleeps").toBe(true);
}

test.each([0, 300, 600, 900])(
  "the campaign starts an election timeout after last contact (lost after %d ms)",
  async (lostAfterMs) => {
    const { group, leader, lose } = await ledGroup([1n, 2n, 3n]);
    let heardMs = 0;
    let requestedMs: number | undefined;
    group.network.filter = (message) => {
      if (message.from === leader.id) heardMs = group.clock.nowMs();
      if (isVoteRequest(message)) requestedMs ??= group.clock.nowMs();
      return true;
    };
    leader.node.internals.wake();
    await group.clock.settle();
    await untilAsleep(group);
    await group.clock.advance(lostAfterMs);
    lose(leader.id);
    await group.clock.advance(ELECTION_MS + TICK_MS - lostAfterMs);
    const silentMs = (requestedMs ?? Number.POSITIVE_INFINITY) - heardMs;
    expect(silentMs, "the leader may serve lease reads until then").toBeGreaterThanOrEqual(ELECTION_MS);
    expect(silentMs).toBeLessThanOrEqual(ELECTION_MS + TICK_MS);
    expect(group.leader()).toBeDefined();
    await group.stop();
  },
);

test.each([0, 1, 2, 3])(
  "one voter takes over at once when follower %d is lost with the leader",
  async (nth) => {
    const { group, leader, lose } = await ledGroup([1n, 2n, 3n, 4n, 5n]);
    await untilAsleep(group);
    await group.clock.advance(ELECTION_MS);
    const candidates = new Set<NodeId>();
    group.network.filter = (message) => {
      if (isVoteRequest(message)) candidates.add(message.from);
      return true;
    };
    lose(group.stations.filter((station) => station !== leader)[nth]?.id ?? 0n);
    lose(leader.id);
    await group.clock.settle();
    expect([...candidates]).toEqual([group.leader()?.id]);
    await group.stop();
  },
);

test("the successor rotates, so that a lost process's groups are spread out", async () => {
  const successors = new Set<NodeId | undefined>();
  for (let sleeps = 0; sleeps < 3; sleeps += 1) {
    const { group, leader, lose } = await ledGroup([1n, 2n, 3n, 4n]);
    await group.add(5n);
    await group.settled(leader.node.addLearner(5n, addressOf(5n)));
    for (let times = 0; times <= sleeps; times += 1) {
      leader.node.internals.wake();
      await group.clock.settle();
      await untilAsleep(group);
    }
    await group.clock.advance(ELECTION_MS);
    lose(leader.id);
    await group.clock.settle();
    successors.add(group.leader()?.id);
    await group.stop();
  }
  expect(successors).toEqual(new Set([2n, 3n, 4n]));
});

test("a successor that was named in an earlier term waits like any other follower", async () => {
  const { group, leader, lose } = await ledGroup([1n, 2n, 3n]);
  await untilAsleep(group);
  // A group that is in use does not fall asleep before the next tick.
  for (const { node } of group.stations) node.internals.markInUse();
  await group.settled(leader.node.transferLeadership());
  const next = await group.elect();
  let isRequested = false;
  group.network.filter = (message) => {
    isRequested ||= isVoteRequest(message);
    return true;
  };
  // Real time passes, and no tick.
  group.clock.jump(ELECTION_MS);
  lose(next.id);
  await group.clock.settle();
  expect(isRequested).toBe(false);
  await group.elect();
  await group.stop();
});

test("a successor without responses alternates with the other voter for one timeout", async () => {
  const { group, leader, lose } = await ledGroup([1n, 2n, 3n]);
  await untilAsleep(group);
  await group.clock.advance(ELECTION_MS);
  const requests: Message[] = [];
  group.network.filter = (message) => {
    if (isVoteRequest(message) && message.to !== leader.id) requests.push(message);
    return false;
  };
  lose(leader.id);
  await group.clock.advance(ELECTION_MS);
  const successor = requests[0]?.from;
  const requestCount = () => requests.filter(({ from }) => from === successor).length;
  expect(requestCount()).toBeGreaterThanOrEqual(3);
  await group.clock.advance(ELECTION_MS - TICK_MS);
  expect(requestCount()).toBeLessThanOrEqual(5);
  await group.stop();
});

test.each([
  { ids: [1n, 2n, 3n], lost: [3n], accepts: true },
  { ids: [1n, 2n, 3n, 4n, 5n], lost: [3n, 4n], accepts: true },
  { ids: [1n, 2n, 3n, 4n, 5n], lost: [3n, 4n, 5n], accepts: false },
])(
  "a follower declines leadership only while it reaches no majority (of $ids, it has lost $lost)",
  async ({ ids, lost, accepts }) => {
    const { group, leader } = await ledGroup(ids);
    await untilAsleep(group);
    const liveness = new TestLiveness();
    await group.restart(group.crash(2n), { liveness });
    for (const id of lost) liveness.lose(id);
    await group.propose(leader.id, "x");
    await group.clock.advance(2 * QUIET_MS);
    await untilAsleep(group);
    expect(leader.node.internals.acceptsLeadership(2n)).toBe(accepts);
    liveness.revive(3n);
    await group.clock.advance(TICK_MS);
    await untilAsleep(group);
    expect(leader.node.internals.acceptsLeadership(2n)).toBe(true);
    await group.stop();
  },
);

test("a learner that reaches a majority again wakes no group", async () => {
  const { group, leader } = await ledGroup([1n, 2n, 3n]);
  const liveness = new TestLiveness();
  await group.add(4n);
  await group.settled(leader.node.addLearner(4n, addressOf(4n)));
  await group.clock.advance(QUIET_MS);
  const { node } = await group.restart(group.crash(4n), { liveness });
  for (const id of [2n, 3n]) liveness.lose(id);
  await group.propose(leader.id, "x");
  await group.clock.advance(2 * QUIET_MS);
  await untilAsleep(group);
  const { messagesSent } = node.metrics.counters;
  liveness.revive(3n);
  await group.clock.advance(QUIET_MS);
  expect(node.metrics.counters.messagesSent).toBe(messagesSent);
  await group.stop();
});
