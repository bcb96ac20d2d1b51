// Tests reads without a ReadIndex round: lease reads and reads with bounded staleness. Uses real nodes on in-memory ports and a
// manual clock. No lease read may be served once another leader exists.

import { expect, test } from "vitest";
import { type Message, MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { newMessage } from "../../../../src/raft/core/messages.js";
import type { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import { Ticker } from "../../../../src/raft/runtime/ticker.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { ELECTION_MS, errorOf, Group, TICK_MS } from "../../../support/node-harness.js";
import { bytesOf } from "../../../support/node-machine.js";
import { holdMachine, resultOf, settledGroup } from "../support.js";

const IDS = [1n, 2n, 3n];
const LEASE_MS = 5 * TICK_MS;

/** Returns whether a lease read is served without a message and without time passing. */
async function servedAtOnce(group: Group, node: RaftNode): Promise<boolean> {
  const before = node.metrics.counters.readsWithoutRound;
  node.readIndex({ lease: true, deadlineMs: 1 }).catch(() => undefined);
  await group.clock.settle();
  return node.metrics.counters.readsWithoutRound > before;
}

const read = (group: Group, node: RaftNode): Promise<bigint> => resultOf(group, node.readIndex());

test("after one round, the leader serves lease reads until the lease expires", async () => {
  const { group, leader } = await settledGroup({ leaseReads: true });
  expect(await servedAtOnce(group, leader.node)).toBe(false);
  await read(group, leader.node);
  expect(await servedAtOnce(group, leader.node)).toBe(true);
  await group.clock.advance(LEASE_MS - TICK_MS);
  expect(await servedAtOnce(group, leader.node)).toBe(true);
  await group.clock.advance(TICK_MS);
  expect(await servedAtOnce(group, leader.node)).toBe(false);
  await group.stop();
});

test("a lease starts when its round is sent, not when it is confirmed", async () => {
  const { group, leader } = await settledGroup({ leaseReads: true });
  const late: Message[] = [];
  group.network.filter = (message) => {
    if (message.msgType !== MessageType.MsgHeartbeatResponse) return true;
    late.push(message);
    return false;
  };
  const response = leader.node.readIndex();
  await group.clock.advance(2 * TICK_MS);
  group.network.heal();
  group.network.inboxOf(leader.id).step(late);
  await group.clock.settle();
  await response;
  expect(await servedAtOnce(group, leader.node)).toBe(true);
  await group.clock.advance(LEASE_MS - 2 * TICK_MS);
  expect(await servedAtOnce(group, leader.node)).toBe(false);
  await group.stop();
});

test("a read needs a round if leases are off, on a follower, or by default", async () => {
  const plain = await settledGroup();
  await read(plain.group, plain.leader.node);
  expect(await servedAtOnce(plain.group, plain.leader.node)).toBe(false);
  await plain.group.stop();

  const { group, leader, follower } = await settledGroup({ leaseReads: true });
  await read(group, leader.node);
  await read(group, follower.node);
  expect(await servedAtOnce(group, follower.node)).toBe(false);
  const rounds = leader.node.metrics.counters.readRounds;
  await read(group, leader.node);
  expect(leader.node.metrics.counters.readRounds).toBe(rounds + 1);
  await group.stop();
});

test("a partitioned leader stops serving lease reads before another is elected", async () => {
  for (let offset = 0; offset < TICK_MS; offset += 20) {
    const { group, leader } = await settledGroup({ leaseReads: true });
    await group.clock.advance(offset);
    await read(group, leader.node);
    expect(await servedAtOnce(group, leader.node)).toBe(true);
    group.network.filter = ({ from, to }) => from !== leader.id && to !== leader.id;
    let served = 0;
    let others = 0;
    for (let step = 0; step < 60; step += 1) {
      await group.clock.advance(TICK_MS / 2);
      const another = group.stations.some(({ node, id }) => id !== leader.id && node.isLeader);
      if (await servedAtOnce(group, leader.node)) {
        expect(another, `offset ${offset}, step ${step}`).toBe(false);
        served += 1;
      }
      if (another) others += 1;
    }
    expect(served).toBeGreaterThan(5);
    expect(others).toBeGreaterThan(0);
    group.network.heal();
    await group.stop();
  }
});

/** Checks a leader's lease while one follower restarts and a rival, partitioned for `ticks` past an election timeout, campaigns. */
async function restartUnderLease(ticks: number): Promise<{ readonly withheld: number }> {
  const { group, leader, follower } = await settledGroup({ leaseReads: true });
  // A second term, so that the restart is not the first start of a group.
  await group.settled(leader.node.transferLeadership(follower.id));
  const now = await group.elect();
  const [helper, rival] = group.stations.filter(({ id }) => id !== now.id);
  if (helper === undefined || rival === undefined) throw new Error("no followers");
  group.network.filter = ({ from, to }) => from !== rival.id && to !== rival.id;
  await group.clock.advance(ELECTION_MS + ticks * TICK_MS);
  await read(group, now.node);
  const restarted = await group.restart(group.crash(helper.id));
  // From here on, only the rival and the restarted node can reach each other.
  group.network.filter = ({ from, to }) => from !== now.id && to !== now.id;
  for (let step = 0; step < ELECTION_MS / TICK_MS; step += 1) {
    if (await servedAtOnce(group, now.node)) expect(rival.node.isLeader, `${ticks} ticks`).toBe(false);
    await group.clock.advance(TICK_MS);
  }
  const withheld = restarted.node.metrics.counters.messagesDropped;
  await group.clock.advance(4 * ELECTION_MS);
  expect([rival.node.isLeader, restarted.node.isLeader]).toContain(true);
  group.network.heal();
  await group.stop();
  return { withheld };
}

test("a restarted follower does not vote against a lease that it granted", async () => {
  let withheld = 0;
  for (let ticks = 0; ticks < 20; ticks += 1) withheld += (await restartUnderLease(ticks)).withheld;
  expect(withheld).toBeGreaterThan(0);
});

test.each(["leader", "follower"] as const)(
  "a transfer requested on the %s ends the lease, even if it fails",
  async (asked) => {
    const { group, other, ...stations } = await settledGroup({ leaseReads: true });
    const { leader } = stations;
    await read(group, leader.node);
    group.network.filter = ({ msgType }) => msgType !== MessageType.MsgTimeoutNow;
    const handing = stations[asked].node.transferLeadership(other.id, { deadlineMs: ELECTION_MS });
    const failed = errorOf(handing);
    await group.clock.settle();
    expect(await servedAtOnce(group, leader.node)).toBe(false);
    await group.clock.advance(2 * ELECTION_MS);
    await failed;
    expect(leader.node.isLeader).toBe(true);
    await read(group, leader.node);
    expect(await servedAtOnce(group, leader.node)).toBe(false);
    await group.stop();
  },
);

test("a re-elected leader has no lease until its next round", async () => {
  const { group, leader, follower } = await settledGroup({ leaseReads: true });
  await read(group, leader.node);
  expect(await servedAtOnce(group, leader.node)).toBe(true);
  for (const [from, to] of [
    [leader, follower],
    [follower, leader],
  ] as const) {
    await group.settled(from.node.transferLeadership(to.id));
    expect(to.node.isLeader).toBe(true);
  }
  expect(await servedAtOnce(group, leader.node)).toBe(false);
  await read(group, leader.node);
  expect(await servedAtOnce(group, leader.node)).toBe(true);
  await group.stop();
});

test("a membership change ends the lease, and the next round starts another", async () => {
  const { group, leader } = await settledGroup({ leaseReads: true });
  await read(group, leader.node);
  await resultOf(group, leader.node.addLearner(4n, "node-4:7000"));
  expect(await servedAtOnce(group, leader.node)).toBe(false);
  await read(group, leader.node);
  expect(await servedAtOnce(group, leader.node)).toBe(true);
  await group.stop();
});

test("no round grants a lease while a membership change is pending, and the first one afterwards does", async () => {
  const { group, leader } = await settledGroup({ leaseReads: true });
  await read(group, leader.node);
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgAppendResponse;
  const changed = leader.node.addLearner(4n, "node-4:7000");
  await group.clock.settle();
  expect(await servedAtOnce(group, leader.node)).toBe(false);
  await read(group, leader.node);
  expect(await servedAtOnce(group, leader.node)).toBe(false);
  group.network.heal();
  await resultOf(group, changed);
  await read(group, leader.node);
  const { readRounds } = leader.node.metrics.counters;
  await group.propose(leader.id, "x");
  expect(await servedAtOnce(group, leader.node)).toBe(true);
  expect(leader.node.metrics.counters.readRounds).toBe(readRounds);
  await group.stop();
});

test("maxStalenessMs is served locally if recent enough, and needs a round otherwise", async () => {
  const { group, leader, follower } = await settledGroup();
  await read(group, follower.node);
  group.network.filter = ({ from, to }) => from !== follower.id && to !== follower.id;
  await group.clock.advance(500);
  const without = () => follower.node.metrics.counters.readsWithoutRound;
  await follower.node.readIndex({ maxStalenessMs: 500 });
  expect(without()).toBe(1);
  const refused = errorOf(follower.node.readIndex({ maxStalenessMs: 499, deadlineMs: 300 }));
  await group.clock.advance(300);
  expect((await refused).code).toBe("noLeader");
  group.network.heal();
  await group.clock.advance(2 * ELECTION_MS);
  await resultOf(group, follower.node.readIndex({ maxStalenessMs: 400 }));
  await follower.node.readIndex({ maxStalenessMs: 400 });
  expect(without()).toBe(2);
  expect(leader.node.metrics.counters.readsWithoutRound).toBe(0);
  await group.stop();
});

test("maxStalenessMs holds on a node that is slow to apply", async () => {
  const { group, leader, follower } = await settledGroup();
  const open = holdMachine(follower);
  await group.propose(leader.id, "x");
  await group.clock.advance(500);
  const seen: Promise<string[]>[] = [];
  for (const maxStalenessMs of [undefined, 400]) {
    const response = follower.node.readIndex({ maxStalenessMs });
    seen.push(response.then(() => [...follower.machine.commands]));
    await group.clock.settle();
  }
  open();
  await group.clock.settle();
  expect(await Promise.all(seen)).toEqual([["x"], ["x"]]);
  await group.stop();
});

test("a lease expires during a stall, regardless of the ticks counted", async () => {
  const { group, leader } = await settledGroup({ leaseReads: true });
  await read(group, leader.node);
  await group.clock.stall(LEASE_MS - TICK_MS);
  expect(await servedAtOnce(group, leader.node)).toBe(true);
  const { ticks } = leader.node.metrics.counters;
  await group.clock.stall(TICK_MS);
  expect(await servedAtOnce(group, leader.node)).toBe(false);
  await read(group, leader.node);
  // No tick has been counted yet, because the read comes before the overdue timers.
  group.clock.jump(LEASE_MS);
  expect(await servedAtOnce(group, leader.node)).toBe(false);
  expect(leader.node.metrics.counters.ticks - ticks).toBeLessThan(LEASE_MS / TICK_MS);
  await group.stop();
});

test("a follower that stalls twice does not vote before its granted lease expires", async () => {
  const clock = new ManualClock();
  const maxTicksAtOnce = 2;
  const ticker = new Ticker({
    clock,
    tickIntervalMs: TICK_MS,
    maxTicksAtOnce,
    wake: () => {},
    stalled: () => {},
  });
  ticker.start();
  // Ticks are due when the heartbeat is received, and the timer is overdue again.
  await clock.stall(10 * TICK_MS);
  clock.jump(10 * TICK_MS);
  const takenInMs = clock.nowMs();
  let elapsed = ticker.take();
  await clock.stall(0);
  while (elapsed < ELECTION_MS / TICK_MS) {
    elapsed += ticker.take();
    if (elapsed < ELECTION_MS / TICK_MS) await clock.advance(TICK_MS / 10);
  }
  expect(clock.nowMs() - takenInMs).toBeGreaterThan(LEASE_MS);
  ticker.stop();
});

test("a lease read sees writes that a follower has already served", async () => {
  const { group, leader, follower } = await settledGroup({ leaseReads: true });
  await read(group, leader.node);
  const open = holdMachine(leader);
  const write = leader.node.propose(bytesOf("x"), { deadlineMs: 60_000 });
  await group.clock.advance(TICK_MS);
  // The write is committed and applied by the follower, but not yet by the leader.
  await read(group, follower.node);
  expect(follower.machine.commands).toEqual(["x"]);
  let served = false;
  const response = leader.node.readIndex({ lease: true }).then(() => {
    served = true;
  });
  await group.clock.settle();
  expect([served, leader.machine.commands, leader.node.status().pendingReads]).toEqual([false, [], 1]);
  open();
  await group.clock.settle();
  await response;
  expect(leader.machine.commands).toEqual(["x"]);
  await write;
  await group.stop();
});

test("a round grants a lease even if the state machine lags behind the latest round", async () => {
  const group = await Group.led(IDS, { leaseReads: true, limits: { maxApplyBatchEntries: 1 } });
  const { machine, node } = await group.elect();
  const held: (() => void)[] = [];
  const apply = machine.apply.bind(machine);
  machine.apply = async (commands, index) => {
    await new Promise<void>((resolve) => held.push(resolve));
    return apply(commands, index);
  };
  const responses: Promise<unknown>[] = [];
  for (const text of ["a", "b"]) {
    responses.push(node.propose(bytesOf(text)));
    await group.clock.settle();
    responses.push(node.readIndex());
    await group.clock.settle();
  }
  expect(held.splice(0, 1).map((release) => release())).toHaveLength(1);
  await group.clock.settle();
  expect(machine.commands).toEqual(["a"]);
  expect(await servedAtOnce(group, node)).toBe(true);
  machine.apply = apply;
  for (const release of held) release();
  await group.settled(Promise.all(responses));
  await group.stop();
});

test("a read without the lease option needs a round", async () => {
  const { group, leader } = await settledGroup({ leaseReads: true });
  await read(group, leader.node);
  await group.settled(leader.node.readIndex({ deadlineMs: 1_000 }));
  expect(leader.node.metrics.counters).toMatchObject({ readRounds: 2, readsWithoutRound: 0 });
  await group.stop();
});

test("a lease read that waits for the state machine needs no round", async () => {
  const { group, leader } = await settledGroup({ leaseReads: true });
  await read(group, leader.node);
  const open = holdMachine(leader);
  const written = leader.node.propose(bytesOf("x"));
  await group.clock.settle();
  const response = leader.node.readIndex({ lease: true });
  await group.clock.settle();
  open();
  await group.settled(response);
  expect(await response).toBe((await written).index);
  expect(leader.node.metrics.counters.readRounds).toBe(1);
  await group.stop();
});

test("without leases, a restarted follower votes at once", async () => {
  const { group, leader, follower, other } = await settledGroup();
  await group.restart(group.crash(follower.id));
  await group.clock.advance(TICK_MS);
  const votes: Message[] = [];
  group.network.filter = (message) => {
    if (message.msgType === MessageType.MsgRequestVoteResponse) votes.push(message);
    return true;
  };
  await group.settled(leader.node.transferLeadership(other.id));
  expect(votes).toContainEqual(expect.objectContaining({ from: follower.id, reject: false }));
  await group.stop();
});

const CANDIDATES = {
  "a first election": { index: 1n, logTerm: 1n },
  "a later election": { index: 9n, logTerm: 8n },
  "a transfer": { index: 9n, logTerm: 8n, context: bytesOf("CampaignTransfer") },
};

// A node that has crashed before it stored its leader's term looks like one at its first start.
test.each([
  { start: "its first start", afterMs: 0, candidate: "a first election", votes: true },
  { start: "its first start", afterMs: 0, candidate: "a transfer", votes: true },
  { start: "its first start", afterMs: ELECTION_MS - 1, candidate: "a later election", votes: false },
  { start: "a restart", afterMs: ELECTION_MS - 1, candidate: "a later election", votes: false },
  { start: "a restart", afterMs: ELECTION_MS, candidate: "a later election", votes: true },
] as const)("with leases, a node votes in $candidate $afterMs ms after $start: $votes", async (given) => {
  const group = await Group.of(IDS, { leaseReads: true });
  if (given.start === "a restart") {
    await group.elect();
    await group.restart(group.crash(2n));
  }
  group.network.isolate(2n);
  group.clock.jump(given.afterMs);
  const request = { from: 3n, term: 9n, ...CANDIDATES[given.candidate] };
  group.network.inboxOf(2n).step([newMessage(MessageType.MsgRequestVote, 2n, request)]);
  await group.clock.settle();
  expect(group.node(2n).status().vote === 3n).toBe(given.votes);
  await group.stop();
});

test.each([
  { leaseReads: true, votes: false },
  { leaseReads: false, votes: true },
])(
  "a follower votes after a late response of a later term, with leaseReads $leaseReads: $votes",
  async (given) => {
    const { group, follower, other } = await settledGroup({ leaseReads: given.leaseReads });
    await group.clock.advance(2 * ELECTION_MS);
    group.network.isolate(follower.id);
    const rival = { from: other.id, term: 9n };
    group.network
      .inboxOf(follower.id)
      .step([
        newMessage(MessageType.MsgRequestPreVoteResponse, follower.id, { ...rival, reject: true }),
        newMessage(MessageType.MsgRequestVote, follower.id, { ...rival, ...CANDIDATES["a later election"] }),
      ]);
    await group.clock.settle();
    expect(follower.node.status().vote === other.id).toBe(given.votes);
    await group.stop();
  },
);
