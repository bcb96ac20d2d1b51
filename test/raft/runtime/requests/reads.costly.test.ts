// Linearizable reads share rounds, are retried when a response may be lost, and never resolve before their index is applied. Uses
// real nodes on in-memory ports.

import { expect, test } from "vitest";
import { type Message, MessageType } from "../../../../src/gen/eraftpb_pb.js";
import type { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import { kept } from "../../../support/garbage.js";
import { ELECTION_MS, errorOf, Group, type Station, TICK_MS } from "../../../support/node-harness.js";
import { bytesOf } from "../../../support/node-machine.js";
import { holdDisk, holdMachine, resultOf, settledGroup } from "../support.js";

const IDS = [1n, 2n, 3n];

const read = (group: Group, { node }: Station): Promise<bigint> => resultOf(group, node.readIndex());

test("reads on the leader and on a follower see all acknowledged writes", async () => {
  const { group, leader, follower } = await settledGroup();
  const response = leader.node.propose(bytesOf("x"));
  await group.settled(response);
  const { index } = await response;
  expect(await read(group, leader)).toBeGreaterThanOrEqual(index);
  expect(await read(group, follower)).toBeGreaterThanOrEqual(index);
  expect(follower.machine.commands).toEqual(["x"]);
  await group.stop();
});

test("a read waits until the local state machine has applied its index", async () => {
  const { group, leader, follower } = await settledGroup();
  const open = holdMachine(follower);
  await group.propose(leader.id, "x");
  let served = false;
  const response = follower.node.readIndex().then(() => {
    served = true;
  });
  await group.clock.advance(500);
  expect(served).toBe(false);
  open();
  await group.settled(response);
  expect(follower.machine.commands).toEqual(["x"]);
  await group.stop();
});

test("a read does not wait for the applied state to be durable", async () => {
  const { group, leader } = await settledGroup();
  leader.machine.lazy = true;
  await group.propose(leader.id, "x");
  expect(await read(group, leader)).toBe(leader.machine.appliedIndex);
  await group.stop();
});

test("concurrent reads share rounds", async () => {
  const { group, leader } = await settledGroup();
  const first = Array.from({ length: 50 }, () => leader.node.readIndex());
  await Promise.resolve();
  await group.settled(Promise.all(first));
  expect(leader.node.metrics.counters.readRounds).toBe(1);
  expect(leader.node.metrics.counters.readsServed).toBe(50);

  group.network.filter = (message) => message.msgType !== MessageType.MsgHeartbeat;
  const second = [leader.node.readIndex()];
  await group.clock.settle();
  for (let n = 0; n < 20; n += 1) {
    second.push(leader.node.readIndex());
    await group.clock.settle();
  }
  group.network.heal();
  await group.settled(Promise.all(second));
  // One round is in flight, and one serves all later reads. The lost round may have been retried.
  expect(leader.node.metrics.counters.readRounds).toBeLessThanOrEqual(4);
  await group.stop();
});

test("queued reads start their round as soon as the previous one ends", async () => {
  const { group, leader } = await settledGroup();
  const late: Message[] = [];
  group.network.filter = (message) => {
    if (message.msgType !== MessageType.MsgHeartbeatResponse) return true;
    late.push(message);
    return false;
  };
  const reads = [leader.node.readIndex()];
  await group.clock.settle();
  reads.push(leader.node.readIndex());
  await group.clock.settle();
  group.network.heal();
  group.network.inboxOf(leader.id).step(late);
  // No time passes.
  await group.clock.settle();
  expect(leader.node.status().pendingReads).toBe(0);
  await Promise.all(reads);
  await group.stop();
});

test.each(["leader", "follower"] as const)(
  "reads on a %s take one round trip, also while others are in flight",
  async (role) => {
    const { group, [role]: station } = await settledGroup();
    const { clock, network } = group;
    const tripMs = 40;
    network.filter = (message) => {
      clock.after(tripMs / 2, () => network.inboxOf(message.to).step([message]));
      return false;
    };
    const trips: Promise<number>[] = [];
    for (const pauseMs of [0.5, 15, 5, 3 * tripMs]) {
      const startedMs = clock.nowMs();
      trips.push(station.node.readIndex().then(() => (clock.nowMs() - startedMs) / tripMs));
      await clock.advance(pauseMs);
    }
    expect(Math.max(...(await resultOf(group, Promise.all(trips))))).toBeLessThan(1.2);
    network.heal();
    await group.stop();
  },
);

test("a follower serves the latest write while its leader's disk hangs", async () => {
  const { group, leader, follower } = await settledGroup();
  const open = holdDisk(leader);
  const written = leader.node.propose(bytesOf("x"));
  await group.clock.settle();
  const index = await read(group, follower);
  expect([leader.node.isLeader, leader.machine.commands, follower.machine.commands]).toEqual([
    true,
    [],
    ["x"],
  ]);
  open();
  expect(await resultOf(group, written)).toMatchObject({ index });
  await group.stop();
});

test("a follower's reads do not confirm a majority for its leader", async () => {
  const { group, leader, follower } = await settledGroup();
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgHeartbeatResponse;
  const failure = errorOf(leader.node.internals.confirmMajority({ deadlineMs: 3 * TICK_MS }));
  await group.clock.settle();
  await read(group, follower);
  expect((await resultOf(group, failure)).code).toBe("noLeader");
  group.network.heal();
  await group.stop();
});

test("rapid reads are confirmed by one follower, and by the other if it goes silent", async () => {
  const { group, leader } = await settledGroup();
  let receivers: bigint[] = [];
  let silent: bigint | undefined;
  group.network.filter = ({ msgType, to }) => {
    if (msgType === MessageType.MsgHeartbeat) receivers.push(to);
    return to !== silent;
  };
  for (let count = 0; count < 5; count += 1) {
    receivers = [];
    const confirmed = leader.node.readIndex();
    await group.clock.advance(2);
    await confirmed;
  }
  expect(receivers).toHaveLength(1);
  [silent] = receivers;
  let isServed = false;
  void leader.node.readIndex().then(() => {
    isServed = true;
  });
  await group.clock.advance(8);
  expect(isServed).toBe(false);
  // A further round must not prolong the wait.
  const next = leader.node.readIndex();
  await group.clock.advance(7);
  expect(isServed).toBe(true);
  await resultOf(group, next);
  await group.stop();
});

test("a read whose response is lost is retried", async () => {
  const { group, follower } = await settledGroup();
  let lost = 0;
  group.network.filter = (message) => {
    if (message.msgType !== MessageType.MsgReadIndexResp || lost > 0) return true;
    lost += 1;
    return false;
  };
  await resultOf(group, follower.node.readIndex({ deadlineMs: 10 * ELECTION_MS }));
  expect(lost).toBe(1);
  expect(follower.node.metrics.counters).toMatchObject({ readRounds: 2, slowReadRounds: 1, readsFailed: 0 });
  await group.stop();
});

test("each retry of a read round uses a new context", async () => {
  const { group, leader, follower } = await settledGroup();
  const contexts = new Set<string>();
  group.network.filter = (message) => {
    if (message.msgType !== MessageType.MsgReadIndex) return true;
    contexts.add(Buffer.from(message.entries[0]?.data ?? new Uint8Array(0)).toString("hex"));
    return false;
  };
  const response = follower.node.readIndex({ deadlineMs: 20 * ELECTION_MS });
  await group.clock.advance(3 * ELECTION_MS);
  expect(contexts.size).toBeGreaterThanOrEqual(3);
  for (const context of contexts) expect(context).toHaveLength(32);
  group.network.heal();
  await group.settled(response);
  expect(await response).toBe(leader.node.status().commit);
  await group.stop();
});

test("a late response from before a restart does not confirm a new read", async () => {
  const { group, leader, follower } = await settledGroup();
  const late: Message[] = [];
  group.network.filter = (message) => {
    if (message.msgType !== MessageType.MsgReadIndexResp) return true;
    late.push(message);
    return false;
  };
  follower.node.readIndex().catch(() => {});
  await group.clock.settle();
  const { node } = await group.restart(group.crash(follower.id));
  await group.clock.advance(2 * TICK_MS);
  await group.propose(leader.id, "x");
  const response = node.readIndex();
  await group.clock.settle();
  expect(late).toHaveLength(2);
  group.network.inboxOf(follower.id).step(late.slice(0, 1));
  await group.clock.settle();
  expect(node.status().pendingReads).toBe(1);
  group.network.heal();
  await group.settled(response);
  expect(await response).toBe(leader.node.commit);
  await group.stop();
});

test("reads pending when the leader dies are served by the next leader", async () => {
  const { group, leader, follower } = await settledGroup();
  group.network.isolate(leader.id);
  const responses: Promise<unknown>[] = [];
  for (let round = 0; round < 3; round += 1) {
    responses.push(follower.node.readIndex({ deadlineMs: 20 * ELECTION_MS }));
    await group.clock.settle();
  }
  const outcomes = Promise.allSettled(responses);
  await group.settled(outcomes);
  expect((await outcomes).map(({ status }) => status)).toEqual(["fulfilled", "fulfilled", "fulfilled"]);
  expect(follower.node.leaderId).not.toBe(leader.id);
  await group.stop();
});

test("a partitioned leader serves no reads, and fails them when it steps down", async () => {
  const { group, leader, other } = await settledGroup();
  group.network.isolate(leader.id);
  const stale: Promise<RaftNodeError>[] = [];
  // Some of these reads are queued behind an earlier round.
  while (leader.node.isLeader) {
    stale.push(errorOf(leader.node.readIndex({ deadlineMs: 60 * ELECTION_MS })));
    await group.clock.advance(TICK_MS);
  }
  expect(leader.node.status().pendingReads).toBe(0);
  await group.clock.advance(3 * ELECTION_MS);
  const next = group.stations.find(({ id, node }) => id !== leader.id && node.isLeader);
  await group.propose(next?.id ?? other.id, "unseen");
  await group.clock.advance(3 * ELECTION_MS);
  for (const error of await Promise.all(stale)) {
    expect([error.code, error.message]).toEqual([
      "noLeader",
      "this node lost its leadership before a majority confirmed the read: it may be partitioned; use another node",
    ]);
  }
  expect(leader.machine.commands).toEqual([]);
  await group.stop();
});

test("a leader's read in flight during a transfer is served by its successor", async () => {
  const { group, leader, other } = await settledGroup();
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgHeartbeatResponse;
  const response = leader.node.readIndex({ deadlineMs: 20 * ELECTION_MS });
  await group.clock.settle();
  const moved = leader.node.transferLeadership(other.id);
  await group.clock.settle();
  group.network.heal();
  await group.settled(response);
  expect(await moved).toBe(other.id);
  expect(await response).toBe(other.node.status().commit);
  await group.stop();
});

test("a read without any leader ends with noLeader at its deadline", async () => {
  const group = await Group.of(IDS);
  group.network.filter = () => false;
  const { node } = group.at(1n);
  const error = errorOf(node.readIndex({ deadlineMs: 250 }));
  await group.clock.advance(300);
  expect((await error).code).toBe("noLeader");
  expect((await error).message).toContain("no leader was known");
  expect(node.status().pendingReads).toBe(0);
  expect(node.metrics.counters.readsFailed).toBe(1);
  await group.stop();
});

test("a confirmed read that is not applied in time ends with deadlineExceeded", async () => {
  const { group, leader, follower } = await settledGroup();
  const open = holdMachine(follower);
  await group.propose(leader.id, "x");
  const error = errorOf(follower.node.readIndex({ deadlineMs: 300 }));
  await group.clock.advance(400);
  expect((await error).code).toBe("deadlineExceeded");
  open();
  await group.stop();
});

test("reads that wait for the state machine count towards the limit", async () => {
  const group = await Group.led(IDS, { limits: { maxPendingReads: 2 } });
  const leader = await group.elect();
  const open = holdMachine(leader);
  const write = leader.node.propose(bytesOf("x"));
  await group.clock.advance(100);
  const served = [leader.node.readIndex()];
  await group.clock.advance(100);
  served.push(leader.node.readIndex());
  await group.clock.advance(100);
  expect((await errorOf(leader.node.readIndex())).code).toBe("inboxFull");
  open();
  await group.settled(Promise.all([write, ...served]));
  await group.stop();
});

test("reads cancelled while the disk hangs are garbage-collected", async () => {
  const group = await Group.led(IDS, { limits: { maxReadysInFlight: 1 } });
  const { node, log } = await group.elect();
  const release = holdDisk({ log });
  const write = node.propose(bytesOf("x"));
  await group.clock.settle();
  const left = new Map<string, WeakRef<object>>();
  for (let nth = 0; nth < 100; nth += 1) {
    const caller = new AbortController();
    const error = errorOf(node.readIndex({ signal: caller.signal }));
    caller.abort();
    left.set(`read ${nth}`, new WeakRef(await error));
  }
  // The last one may still be referenced.
  expect((await kept(left)).length).toBeLessThanOrEqual(1);
  const patient = node.readIndex();
  release();
  await group.settled(Promise.all([write, patient]));
  await group.stop();
});

test("reads under a new leader see its predecessor's acknowledged writes", async () => {
  const { group, leader, follower } = await settledGroup();
  await group.propose(leader.id, "acknowledged");
  group.network.isolate(leader.id);
  await group.clock.advance(3 * ELECTION_MS);
  await resultOf(group, follower.node.readIndex({ deadlineMs: 10 * ELECTION_MS }));
  expect(follower.machine.commands).toEqual(["acknowledged"]);
  await group.stop();
});

test("a read without a leader is sent as soon as there is one", async () => {
  const { group, leader, follower } = await settledGroup();
  group.network.isolate(leader.id);
  await group.clock.advance(100);
  let servedMs: number | undefined;
  let knownMs: number | undefined;
  follower.node.on("leader", ({ leaderId }) => {
    if (leaderId !== undefined) knownMs = group.clock.nowMs();
  });
  // Start the read so late that its own retry would come long after the election.
  while (follower.node.leaderId === leader.id) await group.clock.advance(10);
  const response = follower.node.readIndex({ deadlineMs: 20 * ELECTION_MS }).then(() => {
    servedMs = group.clock.nowMs();
  });
  await group.settled(response);
  expect(knownMs).toBeDefined();
  expect(servedMs).toBe(knownMs);
  await group.stop();
});

test("a read in flight is retried at once when the leader changes", async () => {
  const { group, leader, follower, other } = await settledGroup();
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgReadIndexResp;
  const response = follower.node.readIndex({ deadlineMs: 20 * ELECTION_MS });
  await group.clock.settle();
  group.network.heal();
  const moved = leader.node.transferLeadership(other.id);
  // No time passes.
  await group.clock.settle();
  expect(await moved).toBe(other.id);
  expect(await response).toBe(other.node.status().commit);
  await group.stop();
});

test("an unconfirmed read names the leader in its error", async () => {
  const { group, leader, follower } = await settledGroup();
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgReadIndex;
  const failed = errorOf(follower.node.readIndex({ deadlineMs: TICK_MS }));
  await group.settled(failed);
  expect(await failed).toMatchObject({ code: "noLeader", leaderHint: leader.id });
  await group.stop();
});

test("cancelling a read does not affect others in the same round", async () => {
  const { group, leader } = await settledGroup();
  const leaving = new AbortController();
  const given = Array.from({ length: 5 }, () => errorOf(leader.node.readIndex({ signal: leaving.signal })));
  const staying = leader.node.readIndex();
  leaving.abort();
  await Promise.all(given);
  await group.settled(staying, 0);
  expect(leader.node.metrics.counters).toMatchObject({ readsServed: 1, readsFailed: 5 });
  await group.stop();
});
