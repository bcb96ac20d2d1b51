// Tests the order of a node's effects: nothing is acknowledged before it is durable, and nothing waits for the disk needlessly.
// Uses real nodes on recording ports, whose disk and state machine the tests block.

import { expect, test, vi } from "vitest";
import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { newMessage } from "../../../../src/raft/core/messages.js";
import { addressOf, ELECTION_MS, Group, type Station } from "../../../support/node-harness.js";
import { bytesOf } from "../../../support/node-machine.js";
import { holdDisk, holdMachine, resultOf, settledGroup } from "../support.js";

async function ledGroup() {
  const settled = await settledGroup();
  for (const { events } of settled.group.stations) events.length = 0;
  return settled;
}

const at = (events: readonly string[], pattern: RegExp): number =>
  events.findIndex((event) => pattern.test(event));
const count = (events: readonly string[], pattern: RegExp): number =>
  events.filter((event) => pattern.test(event)).length;
/** Returns the distinct indexes that a node has acknowledged. */
const acknowledged = ({ events }: Station): readonly bigint[] => [
  ...new Set(
    events
      .filter((event) => event.startsWith("send MsgAppendResponse"))
      .map((event) => BigInt(event.split("index=")[1] ?? 0)),
  ),
];

test("a leader sends its entries before its own disk has them", async () => {
  const { group, leader } = await ledGroup();
  const release = holdDisk(leader);
  const response = leader.node.propose(bytesOf("x"));
  await group.clock.settle();
  expect(leader.events.slice(0, 3)).toEqual([
    expect.stringMatching(/^send MsgAppend to/),
    expect.stringMatching(/^send MsgAppend to/),
    expect.stringMatching(/^append entries/),
  ]);
  expect(count(leader.events, /^durable/)).toBe(0);
  release();
  await group.settled(response);
  expect((await response).index).toBeGreaterThan(1n);
  await group.stop();
});

test("a leader does not apply entries that only its followers have persisted", async () => {
  const { group, leader, follower } = await ledGroup();
  const release = holdDisk(leader);
  const response = leader.node.propose(bytesOf("x"));
  await group.clock.advance(300);
  expect(follower.machine.commands).toEqual(["x"]);
  expect(leader.machine.commands).toEqual([]);
  release();
  await group.settled(response);
  expect(leader.machine.commands).toEqual(["x"]);
  await group.stop();
});

test("a follower acknowledges entries only when they are durable", async () => {
  const { group, leader, follower } = await ledGroup();
  await group.propose(leader.id, "x");
  const durable = at(follower.events, /^durable append entries/);
  const acknowledged = at(follower.events, /^send MsgAppendResponse/);
  expect(durable).toBeGreaterThanOrEqual(0);
  expect(acknowledged).toBeGreaterThan(durable);
  await group.stop();
});

test("durableTerm is the term on disk", async () => {
  const { group, leader, follower, other } = await ledGroup();
  const { term } = leader.node;
  const release = holdDisk(follower);
  await group.settled(leader.node.transferLeadership(other.id));
  expect([follower.node.term, follower.node.durableTerm]).toEqual([term + 1n, term]);
  expect(follower.node.status().term).toBe(term + 1n);
  release();
  await group.clock.settle();
  expect(follower.node.durableTerm).toBe(term + 1n);
  group.network.isolate(follower.id);
  expect((await group.restart(group.crash(follower.id))).node.durableTerm).toBe(term + 1n);
  await group.stop();
});

test("Readys are written concurrently and acknowledged in order", async () => {
  const { group, leader, follower } = await ledGroup();
  const release = holdDisk(follower);
  const { index: x } = await resultOf(group, leader.node.propose(bytesOf("x")));
  const { index: y } = await resultOf(group, leader.node.propose(bytesOf("y")));
  const waiting = follower.log.waiting.filter((write) => write.includes("entries"));
  expect(waiting).toHaveLength(2);
  expect(follower.node.status().readysInFlight).toBeGreaterThanOrEqual(2);
  expect(count(follower.events, /^send MsgAppendResponse/)).toBe(0);
  follower.log.release(1);
  await group.clock.settle();
  expect(acknowledged(follower)).toEqual([x]);
  release();
  await group.clock.settle();
  expect(acknowledged(follower)).toEqual([x, y]);
  await group.stop();
});

test("a follower responds to heartbeats while its disk hangs", async () => {
  const { group, follower } = await ledGroup();
  const release = holdDisk(follower);
  const leader = group.leader();
  await group.propose(leader?.id ?? 0n, "x");
  follower.events.length = 0;
  await group.clock.advance(500);
  expect(count(follower.events, /^send MsgHeartbeatResponse/)).toBeGreaterThanOrEqual(4);
  expect(count(follower.events, /^send MsgAppendResponse/)).toBe(0);
  release();
  await group.stop();
});

test("a slow state machine blocks neither the disk nor replication", async () => {
  const { group, leader } = await ledGroup();
  const open = holdMachine(leader);
  const responses = ["a", "b", "c"].map((text) => leader.node.propose(bytesOf(text)));
  await group.clock.settle();
  const more = leader.node.propose(bytesOf("d"));
  await group.clock.advance(300);
  expect(count(leader.events, /^durable append entries/)).toBeGreaterThanOrEqual(2);
  expect(leader.node.status().commit).toBe(leader.node.status().lastIndex);
  expect(leader.machine.commands).toEqual([]);
  expect(leader.node.isLeader).toBe(true);
  open();
  await group.settled(Promise.all([...responses, more]));
  expect(leader.machine.commands).toEqual(["a", "b", "c", "d"]);
  await group.stop();
});

test("entries committed while the state machine is busy are applied in one batch", async () => {
  const { group, leader } = await ledGroup();
  const open = holdMachine(leader);
  const first = leader.node.propose(bytesOf("first"));
  await group.clock.settle();
  const rest: Promise<unknown>[] = [];
  for (const text of ["a", "b", "c"]) {
    rest.push(leader.node.propose(bytesOf(text)));
    await group.clock.settle();
  }
  leader.machine.batches.length = 0;
  open();
  await group.settled(Promise.all([first, ...rest]));
  expect(leader.machine.batches).toEqual([1, 3]);
  await group.stop();
});

test("a membership is persisted, then takes effect, then counts as applied", async () => {
  const { group, leader } = await ledGroup();
  const change = leader.node.addLearner(4n, "node-4:7000");
  await group.settled(change);
  const { index } = await change;
  const durable = at(leader.events, new RegExp(`^durable membership=${index}`));
  const inEffect = at(leader.events, /^setMembers .*4/);
  const applied = at(leader.events, new RegExp(`^applied ${index}`));
  expect(durable).toBeGreaterThanOrEqual(0);
  expect(inEffect).toBeGreaterThan(durable);
  expect(applied).toBeGreaterThan(inEffect);
  await group.stop();
});

test("commands after a membership change wait until it takes effect", async () => {
  const { group, leader } = await ledGroup();
  const before = leader.node.propose(bytesOf("before"));
  const change = leader.node.addLearner(4n, "node-4:7000");
  await group.clock.settle();
  const after = leader.node.propose(bytesOf("after"));
  await group.settled(Promise.all([before, change, after]));
  const [first, second, last] = [(await before).index, (await change).index, (await after).index];
  expect([second - first, last - second]).toEqual([1n, 1n]);
  const inEffect = at(leader.events, /^setMembers .*4/);
  expect(at(leader.events, new RegExp(`^applied ${first}`))).toBeLessThan(inEffect);
  expect(at(leader.events, new RegExp(`^applied ${last}`))).toBeGreaterThan(inEffect);
  await group.stop();
});

test("a node stops at maxReadysInFlight while its disk hangs, and then resumes", async () => {
  const group = await Group.led([1n], { limits: { maxReadysInFlight: 3 } });
  const { node, log } = group.at(1n);
  const release = holdDisk({ log });
  const responses: Promise<unknown>[] = [];
  for (let n = 0; n < 6; n += 1) {
    responses.push(node.propose(bytesOf(`${n}`)));
    await group.clock.settle();
  }
  expect(node.status().readysInFlight).toBe(3);
  expect(log.waiting).toHaveLength(3);
  release();
  // The waiting commands are processed at once, without time passing.
  await group.clock.settle();
  await Promise.all(responses);
  expect(group.at(1n).machine.commands).toEqual(["0", "1", "2", "3", "4", "5"]);
  await group.stop();
});

test("an acknowledgement does not wait for a commit index that may be written lazily", async () => {
  const { group, leader, follower } = await ledGroup();
  const release = holdDisk(follower);
  await group.propose(leader.id, "x");
  // One write for the entry, and one for its commit index alone.
  expect(follower.log.waiting).toHaveLength(2);
  follower.log.release(1);
  await group.clock.settle();
  expect(follower.log.waiting).toHaveLength(1);
  expect(follower.node.status().readysInFlight).toBe(0);
  expect(count(follower.events, /^send MsgAppendResponse/)).toBe(1);
  release();
  await group.stop();
});

test("a node whose disk hangs rejects excess messages, and catches up later", async () => {
  const { group, leader, follower } = await settledGroup({
    limits: { maxReadysInFlight: 2, inboxCapacityMessages: 5 },
  });
  await group.clock.advance(300);
  const release = holdDisk(follower);
  const texts = Array.from({ length: 20 }, (_, n) => `c${n}`);
  for (const text of texts) await group.propose(leader.id, text);
  expect(follower.node.status().inboxMessages).toBe(5);
  expect(follower.node.status().readysInFlight).toBe(2);
  expect(follower.node.metrics.counters.inboxRejections).toBeGreaterThan(0);
  release();
  await group.clock.advance(1_000);
  expect(follower.machine.commands).toEqual(texts);
  await group.stop();
});

test("new terms take at most twice maxReadysInFlight while the disk hangs", async () => {
  const { group, leader, follower } = await settledGroup({ limits: { maxReadysInFlight: 2 } });
  const release = holdDisk(leader);
  const inbox = group.network.inboxOf(leader.id);
  for (let term = leader.node.term + 1n; term < 12n; term += 1n) {
    inbox.step([newMessage(MessageType.MsgAppendResponse, leader.id, { from: follower.id, term })]);
    await group.clock.settle();
  }
  expect(leader.node.status().readysInFlight).toBe(4);
  release();
  await group.stop();
});

test("mustSync is set for votes and entries, but not for a commit index", async () => {
  const group = await Group.of([1n]);
  const append = vi.spyOn(group.at(1n).log, "append");
  await group.elect();
  await group.propose(1n, "x");
  expect(append.mock.calls.map(([{ entries, mustSync }]) => [entries.length, mustSync])).toEqual([
    [0, true],
    [1, true],
    [0, false],
    [1, true],
    [0, false],
  ]);
  await group.stop();
});

test("reads for applying are marked, so that the log need not cache their entries", async () => {
  const group = await Group.led([1n]);
  const { node, log } = group.at(1n);
  const entries = vi.spyOn(log.storage, "entries");
  const before = node.metrics.counters.readys;
  await group.propose(1n, "x");
  expect(entries.mock.calls.map(([low, high, , { purpose }]) => [low, high, purpose])).toEqual([
    [3n, 4n, "ready"],
  ]);
  expect(node.metrics.counters.readys - before, "one Ready to write the entry, and one to apply it").toBe(2);
  await group.stop();
});

test("a follower's snapshot request is sent without waiting for a tick", async () => {
  const { group, follower } = await ledGroup();
  await resultOf(group, follower.node.requestSnapshot());
  expect(count(follower.events, /^send MsgAppendResponse/)).toBe(1);
  await group.stop();
});

test("a failed node does not acknowledge writes that complete afterwards", async () => {
  const { group, leader, follower } = await ledGroup();
  const release = holdDisk(follower);
  await group.propose(leader.id, "x");
  follower.node.fail(new Error("its state is gone"));
  release();
  await group.clock.settle();
  expect(acknowledged(follower)).toEqual([]);
  expect(follower.events, "a failed node disconnects without a stop()").toContain("transport.close");
  await group.stop();
});

test("a joint configuration is left without waiting for a tick", async () => {
  const group = await Group.led([1n]);
  const { node } = group.at(1n);
  const steps = [8n, 9n].map((id) => ({ type: "addLearner", id, address: addressOf(id) }) as const);
  group.network.disconnect(1n);
  const changed = node.changeMembership(steps);
  await group.clock.settle();
  expect(node.membership).toMatchObject({ learners: [8n, 9n], votersOutgoing: [] });
  await changed;
  await group.stop();
});

test("appends to a lagging follower respect maxSizePerMsg", async () => {
  const { group, leader, follower } = await settledGroup({ raft: { maxSizePerMsg: 250 } });
  group.network.isolate(follower.id);
  for (let nth = 0; nth < 6; nth += 1) await resultOf(group, leader.node.propose(new Uint8Array(100)));
  group.network.heal();
  const sizes: number[] = [];
  group.network.filter = ({ entries }) => sizes.push(entries.length) > 0;
  await group.clock.advance(ELECTION_MS);
  expect(sizes.filter((size) => size > 0)).toEqual([2, 2, 2]);
  await group.stop();
});

test.each([true, false])(
  "a leader reacts to a snapshot report at once (delivered: %s)",
  async (delivered) => {
    const group = await Group.led([1n]);
    const { node, snapshots } = group.at(1n);
    await group.add(2n);
    snapshots.openRead = () => new Promise(() => {});
    const { index } = await resultOf(group, node.addLearner(2n, addressOf(2n)));
    await group.clock.advance(ELECTION_MS);
    expect(node.snapshotReceivers).toEqual([2n]);
    group.network.inboxOf(1n).reportSnapshot(2n, delivered);
    await group.clock.settle();
    expect(node.status().progress[1]).toMatchObject({ state: "Probe", nextIdx: delivered ? index + 1n : 1n });
    await group.stop();
  },
);

test("a leader probes a peer as soon as it is reported unreachable", async () => {
  const { group, leader, follower } = await ledGroup();
  group.network.inboxOf(leader.id).reportUnreachable(follower.id);
  await group.clock.settle();
  const probed = leader.node.status().progress.filter(({ state }) => state === "Probe");
  expect(probed.map(({ id }) => id)).toEqual([follower.id]);
  await group.stop();
});
