// Tests what a leader knows when it validates a change, and its response when there is nothing to change. Uses real nodes on
// in-memory ports.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { ConfChangeV2Schema, EntryType, MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { NodeDescriptionSchema } from "../../../../src/gen/raftnode/discovery_pb.js";
import { MembershipContextSchema } from "../../../../src/gen/records/raft_pb.js";
import type { MembershipOptions } from "../../../../src/raft/runtime/membership/membership-change.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import type { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import { admit } from "../../../../src/server/discovery/discovery-service.js";
import { change } from "../../../support/conf-changes.js";
import { addressOf, codeOf, ELECTION_MS, errorOf, Group } from "../../../support/node-harness.js";
import { TestLiveness } from "../../../support/node-liveness.js";
import { holdDisk, holdMachine, resultOf, settledGroup } from "../support.js";

const VOTERS = [1n, 2n, 3n];

/** Calls that change nothing in a group of three voters and learner 4. */
const REPEATED = Object.entries<(node: RaftNode) => Promise<unknown>>({
  addLearner: (node) => node.addLearner(4n, addressOf(4n).toUpperCase()),
  promote: (node) => node.promote(2n),
  changeMembershipTo: (node) =>
    node.internals.changeMembershipTo([...VOTERS.map((id) => ({ id })), { id: 4n, learner: true }]),
});

test.each(REPEATED)("a no-op %s succeeds only on the leader", async (_, request) => {
  const { group, leader, follower, other } = await settledGroup();
  const membership = await resultOf(group, leader.node.addLearner(4n, addressOf(4n)));
  expect(await request(leader.node)).toBe(membership);
  expect(await errorOf(request(follower.node))).toMatchObject({ code: "notLeader", leaderHint: leader.id });

  const release = holdMachine(follower);
  await resultOf(group, leader.node.transferLeadership(follower.id));
  const deposed = errorOf(request(follower.node));
  await resultOf(group, follower.node.transferLeadership(other.id));
  release();
  expect(await resultOf(group, deposed)).toMatchObject({ code: "notLeader", leaderHint: other.id });
  await group.stop();
});

test("a follower refuses an encoded change at once, and names the leader", async () => {
  const { group, leader, follower } = await settledGroup();
  const refused = errorOf(follower.node.proposeConfChange(toBinary(ConfChangeV2Schema, change("l4"))));
  const ended = await Promise.race([refused, new Promise(setImmediate)]);
  expect(ended).toMatchObject({ code: "notLeader", leaderHint: leader.id });
  await group.stop();
});

test("a change during a leadership transfer is dropped and can be retried", async () => {
  const { group, leader, follower } = await settledGroup();
  group.network.filter = () => false;
  leader.node.transferLeadership(follower.id).catch(() => {});
  await group.clock.settle();
  const refused = await resultOf(group, errorOf(leader.node.addLearner(4n, addressOf(4n))));
  expect(refused).toMatchObject({ code: "proposalDropped", reason: "transferInProgress" });
  await group.stop();
});

test("a handover that gives up does not end a transfer for which another call waits", async () => {
  const { group, leader, followers } = await settledGroup();
  const releases = followers.map(holdDisk);
  leader.node.propose(Uint8Array.of(1)).catch(() => {});
  await group.clock.settle();
  const transfer = leader.node.transferLeadership(undefined, { deadlineMs: ELECTION_MS / 2 });
  const removal = leader.node.removeNode(leader.id, { handOver: true, deadlineMs: ELECTION_MS / 4 });
  expect(await resultOf(group, codeOf(removal))).toBe("deadlineExceeded");
  for (const release of releases) release();
  expect(await resultOf(group, transfer)).toBe(group.leader()?.id);
  await group.stop();
});

test("a new leader that is still applying honours aborts and refuses invalid changes", async () => {
  const { group, leader, follower } = await settledGroup();
  const release = holdMachine(follower);
  await resultOf(group, leader.node.transferLeadership(follower.id));
  const caller = new AbortController();
  const options = { signal: caller.signal };
  const { node } = follower;
  const calls = [
    node.removeNode(leader.id, options),
    node.addLearner(4n, addressOf(4n), options),
    node.removeNode(9n),
  ];
  const codes = Promise.all(calls.map(codeOf));
  await group.clock.settle();
  caller.abort();
  expect(await Promise.race([codes, group.clock.settle()])).toEqual([
    "aborted",
    "aborted",
    "membershipRefused",
  ]);
  release();
  await group.stop();
});

test("a new leader that loses its majority while it applies its log proposes no replacement", async () => {
  const { group, leader, follower, other } = await settledGroup();
  const release = holdMachine(follower);
  await resultOf(group, leader.node.transferLeadership(follower.id));
  group.network.isolate(other.id);
  await group.clock.advance(2 * ELECTION_MS);
  const { node } = follower;
  const { lastIndex } = node.status();
  const address = addressOf(other.id);
  const successor = create(NodeDescriptionSchema, { id: 4n, address, addresses: [address] });
  const ended = codeOf(admit({ node, requireReachable: async () => {}, logger: SILENT }, successor, {}));
  await group.clock.advance(ELECTION_MS / 2);
  group.network.filter = () => false;
  release();
  expect([await resultOf(group, ended), node.status().lastIndex]).toEqual(["noLeader", lastIndex]);
  await group.stop();
});

test.each([
  { member: "responded an election timeout ago", silentMs: ELECTION_MS, isLost: false, code: "aborted" },
  {
    member: "has been silent for longer",
    silentMs: ELECTION_MS + 1,
    isLost: false,
    code: "membershipRefused",
  },
  { member: "has just lost its process", silentMs: 0, isLost: true, code: "membershipRefused" },
])("a change that needs a member that $member ends with $code", async ({ silentMs, isLost, code }) => {
  const liveness = new TestLiveness();
  const { group, leader, follower, other } = await settledGroup({ liveness });
  leader.node.internals.wake();
  await group.clock.settle();
  group.clock.jump(silentMs);
  if (isLost) liveness.lose(other.id);
  // A call with an aborted signal shows whether the change would be accepted, without making it.
  expect(await codeOf(leader.node.removeNode(follower.id, { signal: AbortSignal.abort() }))).toBe(code);
  await group.stop();
});

test("the same change is proposed with a new request ID each time", async () => {
  const group = await Group.led([1n]);
  const { node, log } = group.at(1n);
  for (let times = 0; times < 2; times += 1) await resultOf(group, node.updateAddress(1n, "elsewhere:1"));
  const [first, second] = log.storage
    .entries(2n, node.applied + 1n, Number.POSITIVE_INFINITY, { canAsync: false, purpose: "other" })
    .filter(({ entryType }) => entryType === EntryType.EntryConfChangeV2)
    .map(({ data }) => fromBinary(MembershipContextSchema, fromBinary(ConfChangeV2Schema, data).context));
  expect(first?.requestId).toHaveLength(16);
  expect(first?.requestId).not.toEqual(second?.requestId);
  await group.stop();
});

test("a change that times out in its joint configuration reports mayBeApplied", async () => {
  const { group, leader } = await settledGroup();
  leader.node.on("membership", () => group.network.isolate(leader.id));
  const steps = [8n, 9n].map((id) => ({ type: "addLearner", id, address: addressOf(id) }) as const);
  const late = errorOf(leader.node.changeMembership(steps, { deadlineMs: ELECTION_MS / 2 }));
  expect(await resultOf(group, late)).toMatchObject({ code: "deadlineExceeded", mayBeApplied: true });
  await group.stop();
});

test("a learner's lag includes uncommitted entries", async () => {
  const group = await Group.led([1n], { limits: { maxPromoteLagEntries: 1 } });
  const { node } = group.at(1n);
  await group.add(2n);
  await resultOf(group, node.addLearner(2n, addressOf(2n)));
  await group.clock.advance(ELECTION_MS);
  group.network.isolate(2n);
  const release = holdDisk(group.at(1n));
  for (const byte of [1, 2]) node.propose(Uint8Array.of(byte)).catch(() => {});
  await group.clock.settle();
  expect(await codeOf(node.promote(2n, { signal: AbortSignal.abort() }))).toBe("membershipRefused");
  release();
  await group.stop();
});

test.each([
  { meanwhile: "all members respond", isSilent: false, code: "deadlineExceeded", afterMs: 2 * ELECTION_MS },
  {
    meanwhile: "a member falls silent",
    isSilent: true,
    code: "membershipRefused",
    afterMs: 1.5 * ELECTION_MS,
  },
])("a new leader applies its log before it hands over and leaves: $meanwhile", async (given) => {
  const { group, leader, follower, other } = await settledGroup();
  const release = holdMachine(follower);
  await resultOf(group, leader.node.transferLeadership(follower.id));
  group.network.filter = ({ msgType, from }) =>
    msgType !== MessageType.MsgTimeoutNow && !(given.isSilent && from === other.id);
  const startMs = group.clock.nowMs();
  const removed = follower.node.removeNode(follower.id, { handOver: true, deadlineMs: 2 * ELECTION_MS });
  const ended = codeOf(removed).then((code) => ({ code, afterMs: group.clock.nowMs() - startMs }));
  await group.clock.advance(1.5 * ELECTION_MS);
  release();
  expect(await resultOf(group, ended)).toEqual({ code: given.code, afterMs: given.afterMs });
  await group.stop();
});

test.each<[string, (node: RaftNode, options: MembershipOptions) => Promise<unknown>]>([
  ["removeNode", (node, options) => node.removeNode(2n, options)],
  ["changeMembership", (node, options) => node.changeMembership([{ type: "demote", id: 2n }], options)],
  [
    "changeMembershipTo",
    (node, options) => node.internals.changeMembershipTo([{ id: 1n }, { id: 3n }], options),
  ],
])("%s needs force to leave too few responsive voters", async (_, request) => {
  const { group, leader } = await settledGroup();
  group.network.isolate(3n);
  await group.clock.advance(2 * ELECTION_MS);
  expect(await codeOf(request(leader.node, { force: false }))).toBe("membershipRefused");
  await resultOf(group, request(leader.node, { force: true }));
  expect(leader.node.membership.voters).toEqual([1n, 3n]);
  await group.stop();
});
