// Tests how a node learns of its removal, and what happens to its calls. Uses real nodes on in-memory ports.

import { expect, test } from "vitest";
import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { newMessage } from "../../../../src/raft/core/messages.js";
import { addressOf, ELECTION_MS, errorOf, Group, TICK_MS } from "../../../support/node-harness.js";
import { bytesOf } from "../../../support/node-machine.js";
import { holdMachine, resultOf, settledGroup } from "../support.js";

test("a node notified of its removal warns once and rejects its pending calls", async () => {
  const { group, leader } = await settledGroup();
  const { id, node, warnings } = leader;
  const inbox = group.network.inboxOf(id);
  group.network.isolate(id);
  const options = { deadlineMs: 60_000 };
  const calls: Promise<unknown>[] = [
    node.propose(bytesOf("x"), options),
    node.addLearner(4n, addressOf(4n), options),
  ];
  await group.clock.advance(2 * ELECTION_MS);
  calls.push(node.readIndex(options), node.leaderKnown(options));
  const errors = Promise.all(calls.map(errorOf));
  for (let times = 0; times < 2; times += 1) inbox.reportRemoved?.();
  expect(node.status()).toMatchObject({ pendingProposals: 0, pendingReads: 0 });
  expect((await errors).map(({ code }) => code)).toEqual([
    "outcomeUnknown",
    "outcomeUnknown",
    "notMember",
    "notMember",
  ]);
  expect(warnings).toEqual([expect.stringContaining("removed from its group while it was down")]);
  await group.stop();
});

test("a command still queued when its node is removed is never proposed", async () => {
  const { group, leader } = await settledGroup();
  const { id, node } = leader;
  const release = holdMachine(leader);
  const written = node.propose(bytesOf("holds the removal up"));
  const removed = node.removeNode(id);
  await group.clock.settle();
  const queued = errorOf(node.propose(bytesOf("x")));
  // An instant save lets the removal be applied before the node's next turn.
  leader.log.saveMembership = async () => {};
  release();
  expect(await queued).toMatchObject({ code: "notMember", mayBeApplied: false });
  await resultOf(group, Promise.all([written, removed]));
  await group.stop();
});

test("a follower ignores a removal report until it loses its leader", async () => {
  const { group, follower } = await settledGroup();
  const read = follower.node.readIndex();
  group.network.inboxOf(follower.id).reportRemoved?.();
  expect(follower.node.isMember).toBe(true);
  await resultOf(group, read);
  group.network.isolate(follower.id);
  await group.clock.advance(2 * ELECTION_MS);
  expect(follower.node.isMember).toBe(false);
  await group.stop();
});

test("a blank or stopped node ignores a removal report", async () => {
  const group = await Group.of([1n, 2n]);
  const [blank, stopped] = [await group.add(3n), group.at(1n)];
  const inboxes = [blank, stopped].map(({ id }) => group.network.inboxOf(id));
  await resultOf(group, stopped.node.stop());
  for (const inbox of inboxes) {
    inbox.reportRemoved?.();
    expect(inbox.hasRemoved?.(2n), "it does not report other nodes as removed").toBe(false);
  }
  expect([blank.warnings, stopped.warnings]).toEqual([[], []]);
  await resultOf(group, blank.node.initialize([{ id: 3n, address: addressOf(3n) }]));
  await group.stop();
});

test("a candidate whose addition is committed but not applied is not seen as removed", async () => {
  const { group, leader, follower } = await settledGroup();
  const release = holdMachine(follower);
  await group.propose(leader.id, "holds the follower up");
  const step = { type: "addVoter", id: 4n, address: addressOf(4n) } as const;
  const { index } = await resultOf(group, leader.node.changeMembership([step]));
  expect(follower.node.commit).toBe(index);
  const inbox = group.network.inboxOf(follower.id);
  inbox.step([newMessage(MessageType.MsgRequestPreVote, follower.id, { from: 4n, term: 9n, index })]);
  await group.clock.settle();
  expect(inbox.admits(4n)).toBe(true);
  release();
  await group.stop();
});

test("a node that has missed the return of a removed one follows it as the leader", async () => {
  const { group, leader, follower: returning, other } = await settledGroup();
  const step = { type: "addVoter", id: returning.id, address: addressOf(returning.id) } as const;
  const late = await group.add(4n);
  await resultOf(group, leader.node.addLearner(late.id, addressOf(late.id)));
  await group.clock.advance(ELECTION_MS);
  await resultOf(group, leader.node.removeNode(returning.id));
  await group.clock.advance(ELECTION_MS);
  const inbox = group.network.inboxOf(late.id);
  expect(inbox.admits(returning.id)).toBe(false);

  group.network.isolate(late.id);
  await resultOf(group, leader.node.changeMembership([step]));
  await group.clock.advance(ELECTION_MS);
  await resultOf(group, leader.node.transferLeadership(returning.id));
  await group.propose(returning.id, "x");
  group.network.heal();
  await group.clock.advance(15 * ELECTION_MS);
  expect([late.node.leaderId, late.node.applied]).toEqual([returning.id, other.node.applied]);
  await group.stop();
});

test("a removed member stays a peer for an election timeout, or until the node stops", async () => {
  const { group, leader, follower, other } = await settledGroup();
  await resultOf(group, leader.node.removeNode(follower.id));
  await group.clock.advance(ELECTION_MS - TICK_MS);
  expect(group.network.members.get(leader.id)?.has(follower.id)).toBe(true);
  await group.clock.advance(TICK_MS);
  expect(group.network.members.get(leader.id)?.has(follower.id)).toBe(false);
  await resultOf(group, leader.node.removeNode(other.id));
  await expect(group.stop(), "no timer is left").resolves.toBeUndefined();
});
