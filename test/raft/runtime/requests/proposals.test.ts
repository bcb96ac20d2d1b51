// A proposal is batched with the others of its turn and settles exactly once, with an accurate outcome. Uses real nodes on
// in-memory ports.

import { expect, test } from "vitest";
import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { newMessage } from "../../../../src/raft/core/messages.js";
import type { CallOptions } from "../../../../src/raft/runtime/calls/calls.js";
import type { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import type { NodeLimits } from "../../../../src/raft/runtime/options.js";
import type { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import {
  addressOf,
  bootstrapMembership,
  codeOf,
  ELECTION_MS,
  errorOf,
  Group,
  TICK_MS,
} from "../../../support/node-harness.js";
import { bytesOf, textOf } from "../../../support/node-machine.js";
import { holdDisk, holdMachine, refusalOf, resultOf, settledGroup } from "../support.js";

const IDS = [1n, 2n, 3n];

test("commands of one turn share one entry batch and one disk write", async () => {
  const group = await Group.led([1n]);
  const { node, events, machine } = group.at(1n);
  events.length = 0;
  const responses = Array.from({ length: 16 }, (_, n) => node.propose(bytesOf(`c${n}`)));
  await group.settled(Promise.all(responses));
  const results = (await Promise.all(responses)).map(({ result }) => textOf(result).split("@")[0]);
  expect(results).toEqual(Array.from({ length: 16 }, (_, n) => `c${n}`));
  expect(events.filter((event) => event.startsWith("append entries"))).toHaveLength(1);
  expect(machine.batches.at(-1)).toBe(16);
  expect(node.metrics.counters.proposalBatches).toBe(1);
  await group.stop();
});

test.each([
  { waits: "waits", when: "the leader is busy", pending: 50, bytes: 1, writeMs: 0, transfer: false },
  { waits: "does not wait", when: "few are pending", pending: 1, bytes: 1, writeMs: 0, transfer: false },
  { waits: "does not wait", when: "it is large", pending: 50, bytes: 200_000, writeMs: 0, transfer: false },
  { waits: "does not wait", when: "that is slow", pending: 50, bytes: 1, writeMs: TICK_MS, transfer: false },
  { waits: "does not wait", when: "a transfer follows", pending: 50, bytes: 1, writeMs: 0, transfer: true },
])("a command $waits for the write in flight if $when", async (given) => {
  const { group, leader, follower } = await settledGroup();
  const { node } = leader;
  const release = holdDisk(leader);
  const calls: Promise<unknown>[] = Array.from({ length: given.pending }, () => node.propose(bytesOf("a")));
  await group.clock.settle();
  const before = node.status().lastIndex;
  calls.push(node.propose(bytesOf("b".repeat(given.bytes))));
  if (given.transfer) calls.push(node.transferLeadership(follower.id));
  await group.clock.settle();
  await group.clock.advance(2 * given.writeMs);
  expect(follower.node.status().lastIndex > before).toBe(given.waits !== "waits");
  release();
  await group.clock.settle();
  expect(leader.machine.commands).toHaveLength(given.pending + 1);
  await resultOf(group, Promise.all(calls));
  await group.stop();
});

test("a command that waits for the write in flight is proposed as soon as that ends", async () => {
  // Without peers and ticks, only the end of the write can start the next turn.
  const group = await Group.led([1n]);
  const { node, log, machine } = group.at(1n);
  const release = holdDisk({ log });
  const calls = Array.from({ length: 50 }, () => node.propose(bytesOf("written")));
  await group.clock.settle();
  const { lastIndex } = node.status();
  calls.push(node.propose(bytesOf("held")));
  await group.clock.settle();
  expect(node.status().lastIndex, "the last index during the write").toBe(lastIndex);
  release();
  await group.clock.settle();
  expect(machine.commands.at(-1)).toBe("held");
  await Promise.all(calls);
  await group.stop();
});

test("an oversized command gets its own batch, and order is preserved", async () => {
  const group = await Group.led([1n], { limits: { proposalBatchBytes: 4 } });
  const { node, machine } = group.at(1n);
  const texts = ["large", "a", "b", "larger", "c"];
  await resultOf(group, Promise.all(texts.map((text) => node.propose(bytesOf(text)))));
  expect([machine.commands, node.metrics.counters.proposalBatches]).toEqual([texts, 4]);
  await group.stop();
});

test.each([
  { by: "the next leader", msgType: MessageType.MsgHeartbeat, isKnown: true },
  { by: "a member's later term", msgType: MessageType.MsgAppendResponse, isKnown: false },
])("queued calls get no stale leader hint when $by deposes the leader", async (given) => {
  const { group, leader, follower } = await settledGroup();
  const { id, node } = leader;
  const calls = [node.propose(bytesOf("a")), node.propose(bytesOf("b")), node.addLearner(4n, addressOf(4n))];
  const errors = Promise.all(calls.map(errorOf));
  const message = newMessage(given.msgType, id, { from: follower.id, term: node.term + 1n });
  group.network.inboxOf(id).step([message]);
  await group.settled(errors, 0);
  expect(node.status().pendingProposals).toBe(0);
  const leaderHint = given.isKnown ? follower.id : undefined;
  expect(await errors).toMatchObject(calls.map(() => ({ code: "notLeader", leaderHint })));
  await group.stop();
});

test("a command times out with outcomeUnknown even if its node is re-elected", async () => {
  const { group, leader, follower } = await settledGroup();
  const release = holdMachine(leader);
  const code = codeOf(leader.node.propose(bytesOf("x"), { deadlineMs: ELECTION_MS }));
  await resultOf(group, leader.node.transferLeadership(follower.id));
  await resultOf(group, follower.node.transferLeadership(leader.id));
  expect(await resultOf(group, code)).toBe("outcomeUnknown");
  release();
  await group.stop();
});

test("a follower refuses a command and names the leader", async () => {
  const { group, leader, follower } = await settledGroup();
  const error = await errorOf(follower.node.propose(bytesOf("x")));
  expect(error.code).toBe("notLeader");
  expect(error.leaderHint).toBe(leader.id);
  await group.stop();
});

test("a node that knows no leader refuses a command without a hint", async () => {
  const group = await Group.of(IDS);
  const error = await errorOf(group.node(1n).propose(bytesOf("x")));
  expect([error.code, error.leaderHint]).toEqual(["notLeader", undefined]);
  await group.stop();
});

test.each<Partial<NodeLimits>>([{ maxProposalBytes: 4 }, { maxPendingProposalBytes: 4 }])(
  "empty or oversized commands are refused: %o",
  async (limits) => {
    const group = await Group.led([1n], { limits });
    const { node } = group.at(1n);
    expect(await codeOf(node.propose(new Uint8Array(0)))).toBe("invalidArgument");
    expect(await codeOf(node.propose(bytesOf("12345")))).toBe("tooLarge");
    expect(await codeOf(node.propose(bytesOf("1"), { deadlineMs: 0 }))).toBe("invalidArgument");
    expect(await group.propose(1n, "1234")).toMatch(/^1234@/);
    await group.stop();
  },
);

test("a command too large for the transport is refused once there is a peer", async () => {
  const group = await Group.of([]);
  const connect = group.network.connect.bind(group.network);
  group.network.connect = (...given) => {
    const join = connect(...given);
    return (inbox) => ({ ...join(inbox), maxCommandBytes: 4 });
  };
  await group.add(1n, bootstrapMembership([1n]));
  await group.elect();
  expect(await group.propose(1n, "12345")).toMatch(/^12345@/);
  await group.settled(group.node(1n).addLearner(2n, addressOf(2n)));
  expect(await codeOf(group.node(1n).propose(bytesOf("12345")))).toBe("tooLarge");
  expect(await group.propose(1n, "1234")).toMatch(/^1234@/);
  await group.stop();
});

test("a larger transport limit does not raise maxProposalBytes", async () => {
  const group = await Group.of([], { limits: { maxProposalBytes: 4 } });
  const transport = () => ({
    send: () => {},
    setMembers: () => {},
    close: async () => {},
    maxCommandBytes: 99,
  });
  const { node } = await group.add(1n, bootstrapMembership(IDS), { transport });
  expect(await codeOf(node.propose(bytesOf("12345")))).toBe("tooLarge");
  await group.stop();
});

test("a command that is not a Uint8Array is refused without affecting others", async () => {
  const group = await Group.led([1n], { limits: { maxPendingProposalBytes: 8 } });
  const { node } = group.at(1n);
  const taken = node.propose(bytesOf("12"));
  for (const wrong of [
    "34",
    "1798761600000",
    new ArrayBuffer(2),
    Uint16Array.of(1),
    { length: 1 },
    undefined,
  ]) {
    expect(await codeOf(Reflect.apply(node.propose, node, [wrong]))).toBe("invalidArgument");
  }
  expect(await codeOf(node.propose(bytesOf("1234567")))).toBe("inboxFull");
  await group.settled(taken);
  expect(textOf((await taken).result)).toMatch(/^12@/);
  expect(await group.propose(1n, "56")).toMatch(/^56@/);
  await group.stop();
});

test.each([1, 300, 4_096, 5_000])(
  "commands of %i bytes are applied as they were at their calls",
  async (size) => {
    const { group, leader } = await settledGroup();
    const texts = [..."abcdefghijklmnopqrstuvwxyz0123456789"].map((letter) => letter.repeat(size));
    const scratch = Buffer.alloc(size);
    const calls = texts.map((text) => leader.node.propose(scratch.fill(text)));
    scratch.fill("!");
    const results = await resultOf(group, Promise.all(calls));
    expect(results.map(({ result }) => textOf(result).split("@")[0])).toEqual(texts);
    await group.stop();
  },
);

test("a command times out at its deadline and frees its slot", async () => {
  const group = await Group.led(IDS);
  const { node: leader } = await group.elect();
  group.network.filter = () => false;
  const response = leader.propose(bytesOf("x"), { deadlineMs: 50 });
  const error = errorOf(response);
  await group.clock.advance(49);
  expect(leader.status().pendingProposals).toBe(1);
  await group.clock.advance(6);
  expect((await error).code).toBe("deadlineExceeded");
  expect(leader.status().pendingProposals).toBe(0);
  expect(leader.metrics.counters).toMatchObject({ proposalsApplied: 0, proposalsFailed: 1 });
  group.network.heal();
  await group.stop();
});

test("a signal aborts a command before or after it is appended", async () => {
  const group = await Group.led([1n]);
  const { node, log, machine } = group.at(1n);
  const fired = AbortSignal.abort();
  expect(await codeOf(node.propose(bytesOf("never"), { signal: fired }))).toBe("aborted");

  const queued = new AbortController();
  const first = codeOf(node.propose(bytesOf("queued"), { signal: queued.signal }));
  queued.abort();
  expect(await first).toBe("aborted");

  const release = holdDisk({ log });
  const appended = new AbortController();
  const second = errorOf(node.propose(bytesOf("appended"), { signal: appended.signal }));
  await group.clock.settle();
  appended.abort();
  expect((await second).message).toContain("may or may not");
  release();
  await group.clock.settle();
  expect(machine.commands).toEqual(["appended"]);
  await group.stop();
});

test.each<readonly [string, (node: RaftNode, options: CallOptions) => Promise<unknown>]>([
  ["a command", (node, options) => node.propose(bytesOf("x"), options)],
  ["a membership change", (node, options) => node.addLearner(4n, addressOf(4n), options)],
])("cancelling %s reports mayBeApplied only if it was appended", async (_, submit) => {
  const group = await Group.led([1n], { limits: { maxReadysInFlight: 1 } });
  const { node, log } = group.at(1n);
  await group.clock.settle();
  const release = holdDisk({ log });
  const before = node.status().lastIndex;
  // The first calls are appended, and the later ones wait for the disk.
  for (const mayBeApplied of [true, false]) {
    const caller = new AbortController();
    const given = [submit(node, { signal: caller.signal }), submit(node, { deadlineMs: TICK_MS })].map(
      errorOf,
    );
    await group.clock.settle();
    caller.abort();
    await group.clock.advance(2 * TICK_MS);
    expect((await Promise.all(given)).map((error) => [error.code, error.mayBeApplied])).toEqual([
      ["aborted", mayBeApplied],
      ["deadlineExceeded", mayBeApplied],
    ]);
  }
  release();
  await group.clock.settle();
  expect(node.status().lastIndex - before).toBe(2n);
  await group.stop();
});

test.each(["fails", "stops"])("when a node %s, only appended commands report mayBeApplied", async (how) => {
  const group = await Group.led([1n], { limits: { maxReadysInFlight: 1 } });
  const { node, log } = group.at(1n);
  await group.clock.settle();
  const release = holdDisk({ log });
  const given: Promise<RaftNodeError>[] = [];
  for (const command of ["appended", "queued"]) {
    given.push(errorOf(node.propose(bytesOf(command), { deadlineMs: 60_000 })));
    await group.clock.settle();
  }
  if (how === "fails") node.fail(new Error("its disk is gone"));
  const stopped = node.stop({ handOverMs: 0 });
  release();
  await group.settled(stopped);
  expect((await Promise.all(given)).map(({ code, mayBeApplied }) => [code, mayBeApplied])).toEqual([
    [how === "fails" ? "outcomeUnknown" : "nodeStopped", true],
    ["nodeStopped", false],
  ]);
  await group.stop();
});

test("a command still resolves if it is committed after its leader steps down", async () => {
  const group = await Group.led(IDS);
  const old = await group.elect();
  // The leader's entries get out but no response comes back, so it steps down without knowing the outcome.
  group.network.filter = (message) => message.to !== old.id;
  const response = old.node.propose(bytesOf("x"), { deadlineMs: 60_000 });
  await group.clock.advance(3 * ELECTION_MS);
  expect(old.node.isLeader).toBe(false);
  group.network.heal();
  await group.settled(response);
  expect(textOf((await response).result)).toMatch(/^x@/);
  for (const { machine } of group.stations) expect(machine.commands).toEqual(["x"]);
  await group.stop();
});

test("a command overwritten by another leader's entry ends with proposalDropped", async () => {
  const group = await Group.led(IDS);
  const old = await group.elect();
  group.network.isolate(old.id);
  const response = codeOf(old.node.propose(bytesOf("lost"), { deadlineMs: 60_000 }));
  await group.clock.advance(3 * ELECTION_MS);
  const next = group.stations.find(({ id, node }) => id !== old.id && node.isLeader);
  if (next === undefined) throw new Error("no new leader");
  await group.propose(next.id, "kept");
  group.network.heal();
  await group.clock.advance(ELECTION_MS);
  expect(await response).toBe("proposalDropped");
  for (const { machine } of group.stations) expect(machine.commands).toEqual(["kept"]);
  await group.stop();
});

test("a command on a deposed leader times out with outcomeUnknown", async () => {
  const group = await Group.led(IDS);
  const old = await group.elect();
  group.network.isolate(old.id);
  const response = codeOf(old.node.propose(bytesOf("x"), { deadlineMs: 4 * ELECTION_MS }));
  await group.clock.advance(5 * ELECTION_MS);
  expect(old.node.isLeader).toBe(false);
  expect(await response).toBe("outcomeUnknown");
  await group.stop();
});

test("a command at a snapshot's last index ends with outcomeUnknown", async () => {
  const { group, leader } = await settledGroup();
  group.network.isolate(leader.id);
  const response = codeOf(leader.node.propose(bytesOf("doubtful"), { deadlineMs: 600_000 }));
  await group.clock.advance(3 * ELECTION_MS);
  await group.settled(Promise.all(group.stations.map(({ node }) => node.compact())));
  group.network.heal();
  await group.clock.advance(ELECTION_MS);
  expect(leader.machine.restoredAt).toEqual([3n]);
  expect(leader.node.status().pendingProposals).toBe(0);
  expect(await response).toBe("outcomeUnknown");
  await group.stop();
});

test("commands beyond maxUncommittedSize are dropped with uncommittedLimit", async () => {
  const group = await Group.led(IDS, { raft: { maxUncommittedSize: 1_000, maxSizePerMsg: 100 } });
  const { node: leader } = await group.elect();
  group.network.filter = () => false;
  const large = leader.propose(new Uint8Array(900), { deadlineMs: 100 });
  const first = codeOf(large);
  await group.clock.settle();
  const error = await refusalOf(group, leader.propose(new Uint8Array(900)));
  expect([error.code, error.reason]).toEqual(["proposalDropped", "uncommittedLimit"]);
  await group.clock.advance(200);
  expect(await first).toBe("deadlineExceeded");
  group.network.heal();
  await group.stop();
});

test("commands during a leadership transfer are dropped and can be retried", async () => {
  const { group, leader, follower } = await settledGroup();
  group.network.filter = () => false;
  const transfer = codeOf(leader.node.transferLeadership(follower.id, { deadlineMs: 300 }));
  await group.clock.settle();
  const refused = errorOf(leader.node.propose(bytesOf("x")));
  await group.clock.settle();
  expect([(await refused).code, (await refused).reason]).toEqual(["proposalDropped", "transferInProgress"]);
  await group.clock.advance(400);
  expect(await transfer).toBe("deadlineExceeded");
  group.network.heal();
  await group.stop();
});
