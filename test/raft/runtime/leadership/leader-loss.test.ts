// Tests elections that start on evidence that the leader is down, with real nodes on in-memory ports. Each test decides which
// nodes see a peer as down.

import { createHandlerContext, createRouterTransport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { type Message, MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { KvService } from "../../../../src/gen/raftnode/kv_pb.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import type { InternalOptions } from "../../../../src/raft/runtime/internal-options.js";
import { LeaderCalls } from "../../../../src/server/services/leader/leader-calls.js";
import { MemorySnapshots } from "../../../../src/testing/memory-snapshots.js";
import {
  bootstrapMembership,
  ELECTION_MS,
  Group,
  type TestOptions,
  TICK_MS,
} from "../../../support/node-harness.js";
import { TestLiveness } from "../../../support/node-liveness.js";

type Options = TestOptions & Pick<InternalOptions, "fastFailover" | "preferredLeader">;

interface Scene {
  readonly group: Group;
  /** The nodes that have asked for pre-votes since node 1 was elected. */
  readonly campaigners: Set<NodeId>;
  /** Makes the observers see the node as down, one after the other. No time passes. */
  notice(id: NodeId, ...observers: NodeId[]): Promise<void>;
  withdrawEvidence(): void;
}

/** Starts a group that is led by node 1. */
async function scene(size: number, options: Options = {}): Promise<Scene> {
  const ids = Array.from({ length: size }, (_, at) => BigInt(at + 1));
  const group = await Group.of([], options);
  const down = new Set<string>();
  for (const id of ids) {
    await group.add(id, bootstrapMembership(ids), {
      transport: (inbox) => ({
        ...group.network.connect(new MemorySnapshots())(inbox),
        isDown: (peer) => down.has(`${id}>${peer}`),
      }),
    });
  }
  await group.settled((await group.elect()).node.transferLeadership(1n));
  await group.clock.advance(ELECTION_MS);
  const campaigners = new Set<NodeId>();
  group.network.filter = ({ msgType, from }) => {
    if (msgType === MessageType.MsgRequestPreVote) campaigners.add(from);
    return true;
  };
  const notice = async (id: NodeId, ...observers: NodeId[]): Promise<void> => {
    for (const observer of observers) {
      down.add(`${observer}>${id}`);
      group.network.inboxOf(observer).reportDown?.(id);
      await group.clock.settle();
    }
  };
  return { group, campaigners, notice, withdrawEvidence: () => down.clear() };
}

test.each([
  { size: 3, order: [2n, 3n] },
  { size: 3, order: [3n, 2n] },
  { size: 5, order: [2n, 3n, 4n] },
  { size: 5, order: [5n, 4n, 3n, 2n] },
])("one of $size voters takes over without a tick when they notice in order $order", async (given) => {
  const { group, campaigners, notice } = await scene(given.size);
  const { term } = group.crash(1n).node;
  await notice(1n, ...given.order);
  expect([group.leader()?.id, group.node(2n).term, [...campaigners]]).toEqual([2n, term + 1n, [2n]]);
  await group.stop();
});

test("the preferred voter campaigns first", async () => {
  const { group, notice } = await scene(3, { preferredLeader: (candidates) => candidates.at(-1) });
  group.crash(1n);
  await notice(1n, 2n, 3n);
  expect(group.leader()?.id).toBe(3n);
  await group.stop();
});

test("votes do not split when the network is so slow that two turns overlap", async () => {
  const { group, notice } = await scene(3);
  const { term } = group.crash(1n).node;
  const delayed: Message[] = [];
  group.network.filter = (message) => {
    if (message.to !== 1n) delayed.push(message);
    return false;
  };
  await notice(1n, 2n, 3n);
  await group.clock.advance(2 * TICK_MS);
  expect(delayed.map(({ from }) => from)).toEqual([2n, 3n]);
  group.network.heal();
  for (const message of delayed) group.network.inboxOf(message.to).step([message]);
  await group.clock.settle();
  expect([group.leader()?.id, group.node(2n).term]).toEqual([2n, term + 1n]);
  await group.stop();
});

test("a write that cannot be forwarded wakes its group, which replaces the leader", async () => {
  const { group, notice } = await scene(3, { liveness: new TestLiveness() });
  await group.clock.advance(3 * ELECTION_MS);
  group.crash(1n);
  await notice(1n, 2n, 3n);
  const node = group.node(2n);
  expect(node.isAsleep).toBe(true);
  const dialer = { dial: () => createRouterTransport(() => {}), neverSent: () => true };
  const context = createHandlerContext({
    service: KvService,
    method: KvService.method.set,
    protocolName: "connect",
    requestMethod: "POST",
    url: "http://localhost/",
  });
  const written = new LeaderCalls({ node, dialer, clock: group.clock }).write(context, {
    here: async () => node.id,
    there: async () => {
      if (node.leaderId === 1n) throw new Error("connection refused");
      return node.leaderId;
    },
  });
  await group.clock.settle();
  expect(group.leader()).toBeDefined();
  expect(await written).toBe(group.leader()?.id);
  await group.stop();
});

test("a voter with a longer log does not wait for the turn of one that lags", async () => {
  const { group, notice } = await scene(3);
  group.network.isolate(2n);
  await group.propose(1n, "x");
  group.crash(1n);
  group.network.heal();
  await notice(1n, 2n, 3n);
  expect(group.leader()?.id).toBe(3n);
  await group.stop();
});

test.each<[string, (group: Group) => void]>([
  ["is silent", (group) => void group.crash(2n)],
  ["is out of space", (group) => group.at(2n).log.space.found("full")],
])("the second voter campaigns after two ticks if the first %s", async (_, obstruct) => {
  const { group, notice } = await scene(5);
  obstruct(group);
  group.crash(1n);
  await notice(1n, ...group.stations.map(({ id }) => id));
  await group.clock.advance(TICK_MS);
  expect(group.leader()).toBeUndefined();
  await group.clock.advance(TICK_MS);
  expect(group.leader()?.id).toBe(3n);
  await group.stop();
});

test.each([
  { size: 3, wrong: [2n] },
  { size: 5, wrong: [2n, 3n] },
])("a minority with wrong evidence never deposes the leader of $size voters", async ({ size, wrong }) => {
  const { group, campaigners, notice } = await scene(size);
  const { term } = group.node(1n);
  await notice(1n, ...wrong);
  await group.clock.advance(3 * ELECTION_MS);
  expect(campaigners).toContain(2n);
  expect(await group.propose(1n, "x")).toContain("x");
  expect(new Set(group.stations.map(({ node }) => node.term))).toEqual(new Set([term]));
  await group.stop();
});

test("a pre-vote request is forgotten when the leader is heard again", async () => {
  const { group, notice, withdrawEvidence } = await scene(3);
  await notice(1n, 2n);
  withdrawEvidence();
  group.network.filter = ({ from, to }) => !(from === 1n && to === 2n);
  await group.clock.advance(TICK_MS);
  await notice(1n, 3n);
  expect(group.leader()?.id).toBe(1n);
  await group.stop();
});

test("voters that have lost all their peers do not campaign when the network returns", async () => {
  const { group, notice, withdrawEvidence } = await scene(3);
  const { term } = group.node(1n);
  group.network.filter = () => false;
  await notice(1n, 2n, 3n);
  await notice(3n, 2n);
  await notice(2n, 3n);
  withdrawEvidence();
  // The followers reach each other before the leader has reconnected.
  group.network.filter = ({ from, to }) => from !== 1n && to !== 1n;
  await group.clock.advance(5 * TICK_MS);
  group.network.heal();
  await group.clock.advance(TICK_MS);
  expect(group.stations.map(({ node }) => [node.leaderId, node.term])).toEqual(Array(3).fill([1n, term]));
  await group.stop();
});

test.each([0, TICK_MS / 2, TICK_MS - 10])(
  "no node is elected while the old leader's clock, 10% slower, would still allow lease reads: %d ms after a tick",
  async (offsetMs) => {
    const { group, notice } = await scene(3, { leaseReads: true });
    const old = group.node(1n);
    await group.clock.advance(offsetMs);
    await group.settled(old.readIndex());
    group.network.isolate(1n);
    await notice(1n, 2n, 3n);
    let leaseMs = 0;
    let waitedMs = 0;
    for (; !group.node(2n).isLeader; waitedMs += 10) {
      const before = old.metrics.counters.readsWithoutRound;
      old.readIndex({ lease: true }).catch(() => {});
      await group.clock.advance(10);
      if (old.metrics.counters.readsWithoutRound > before) leaseMs = waitedMs + 10;
    }
    expect(leaseMs).toBeGreaterThan(0);
    expect(waitedMs).toBeGreaterThanOrEqual(1.1 * leaseMs);
    expect(waitedMs).toBeLessThan(ELECTION_MS);
    await group.stop();
  },
);

test.each<[string, Options]>([
  ["fastFailover", { fastFailover: false }],
  ["preVote", { raft: { preVote: false } }],
  ["checkQuorum", { raft: { checkQuorum: false } }],
])("without %s the election waits for the timeout", async (_, options) => {
  const { group, notice } = await scene(3, options);
  group.crash(1n);
  await notice(1n, 2n, 3n);
  await group.clock.advance(ELECTION_MS - TICK_MS);
  expect(group.stations.map(({ node }) => node.leaderId)).toEqual([1n, 1n]);
  await group.elect();
  await group.stop();
});

test("an election ends within the usual timeout if a member lacks fast failover", async () => {
  const { group, notice } = await scene(3);
  group.crash(1n);
  await notice(1n, 2n);
  await group.clock.advance(ELECTION_MS - TICK_MS);
  expect(group.leader()).toBeUndefined();
  await group.clock.advance(6 * TICK_MS);
  expect(group.leader()).toBeDefined();
  await group.stop();
});

test.each([
  { down: [2n, 3n], leader: 1n },
  { down: [3n], leader: 2n },
])("a hand-over ends at once and without a warning while $down are down", async ({ down, leader }) => {
  const { group, notice } = await scene(3);
  for (const id of down) group.crash(id);
  await group.clock.advance(2 * TICK_MS);
  const startedMs = group.clock.nowMs();
  const handingOver = group.node(1n).internals.handOver();
  for (const id of down) await notice(id, 1n);
  await group.settled(handingOver);
  expect([group.node(1n).leaderId, group.at(1n).warnings]).toEqual([leader, []]);
  expect(group.clock.nowMs() - startedMs).toBeLessThanOrEqual(TICK_MS);
  await group.stop();
});
