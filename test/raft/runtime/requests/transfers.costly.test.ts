// Tests leadership transfers and the calls that wait for them, with real nodes on in-memory ports.

import { expect, test } from "vitest";
import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import type {
  MembershipOptions,
  MembershipStep,
} from "../../../../src/raft/runtime/membership/membership-change.js";
import { Random } from "../../../../src/testing/time/random.js";
import { addressOf, ELECTION_MS, errorOf, Group, TICK_MS } from "../../../support/node-harness.js";
import { refusalOf, resultOf, settledGroup } from "../support.js";

const IDS = [1n, 2n, 3n];

test("with handOver, a leader transfers before its removal and avoids an election", async () => {
  const { group, leader } = await settledGroup();
  const startMs = group.clock.nowMs();
  // An invalid change does not move leadership.
  const invalid = leader.node.changeMembership([], { handOver: true });
  expect((await refusalOf(group, invalid)).code).toBe("invalidArgument");
  expect(leader.node.isLeader).toBe(true);
  const refusal = await refusalOf(group, leader.node.removeNode(leader.id, { handOver: true }));
  const next = group.leader();
  expect([refusal.code, refusal.leaderHint]).toEqual(["notLeader", next?.id]);
  expect(next?.id).not.toBe(leader.id);
  const membership = await resultOf(
    group,
    group.node(next?.id ?? 0n).removeNode(leader.id, { handOver: true }),
  );
  expect(membership.voters).not.toContain(leader.id);
  expect(await group.propose(next?.id ?? 0n, "x")).toMatch(/^x@/);
  expect(group.clock.nowMs() - startMs).toBeLessThan(ELECTION_MS);
  await group.stop();
});

test.each<readonly [string, (self: bigint, other: bigint) => readonly MembershipStep[]]>([
  ["is removed", (id) => [{ type: "remove", id }]],
  ["is demoted", (id) => [{ type: "demote", id }]],
  ["is removed with another", (...ids) => ids.map((id) => ({ type: "remove", id }))],
])("a leader that %s transfers leadership to a voter that stays", async (_, stepsFor) => {
  const { group, leader, follower } = await settledGroup();
  const steps = stepsFor(leader.id, follower.id);
  const refusal = await refusalOf(group, leader.node.changeMembership(steps, { handOver: true }));
  const next = group.leader()?.id;
  expect([refusal.code, refusal.leaderHint]).toEqual(["notLeader", next]);
  expect(steps.map(({ id }) => id)).not.toContain(next);
  await group.stop();
});

test("a leader stays if the transfer before its removal times out", async () => {
  const { group, leader } = await settledGroup();
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgTimeoutNow;
  const removed = errorOf(leader.node.removeNode(leader.id, { handOver: true, deadlineMs: 2 * TICK_MS }));
  await group.clock.advance(2 * TICK_MS);
  expect(await removed).toMatchObject({ code: "deadlineExceeded", mayBeApplied: false });
  await group.clock.advance(2 * ELECTION_MS);
  expect(leader.node.membership.voters).toEqual(IDS);
  await group.stop();
});

test("a transfer waits for a target that is restarting, while writes continue", async () => {
  const { group, leader, follower: starting, other } = await settledGroup();
  await group.propose(leader.id, "before");
  const crashed = group.crash(starting.id);
  // Long enough for the leader to notice, but much too short to count the node as gone.
  await group.clock.advance(2 * TICK_MS);
  const named = leader.node.transferLeadership(starting.id, { deadlineMs: 60_000 });
  expect(await group.propose(leader.id, "meanwhile")).toMatch(/^meanwhile@/);
  await group.restart(crashed);
  // The transfer happens as soon as the target follows, without any backoff from earlier attempts.
  await group.settled(named, 3);
  expect(group.node(starting.id).isLeader).toBe(true);
  expect(await named).toBe(starting.id);
  await group.settled(group.node(starting.id).transferLeadership(leader.id));
  group.crash(starting.id);
  await group.clock.advance(2 * TICK_MS);
  expect(await resultOf(group, leader.node.transferLeadership())).toBe(other.id);
  await group.stop();
});

test("leadership moves to the given voter, or else to the most up-to-date one", async () => {
  const { group, leader, follower: near, other: far } = await settledGroup();
  group.network.isolate(far.id);
  await group.propose(leader.id, "x");
  await group.clock.advance(300);
  group.network.heal();
  expect(await resultOf(group, leader.node.transferLeadership())).toBe(near.id);
  await group.clock.advance(300);
  const back = far.node.transferLeadership(leader.id);
  await group.settled(back);
  expect(await back).toBe(leader.id);
  expect(await leader.node.transferLeadership(leader.id)).toBe(leader.id);
  await group.stop();
});

test("leadership is not transferred to non-members, nor to two nodes at once", async () => {
  const { group, leader, follower: one, other: two } = await settledGroup();
  expect((await refusalOf(group, leader.node.transferLeadership(9n))).code).toBe("invalidArgument");
  expect((await refusalOf(group, one.node.transferLeadership())).code).toBe("notLeader");
  const alone = await Group.led([1n]);
  expect((await refusalOf(alone, alone.node(1n).transferLeadership())).code).toBe("invalidArgument");
  await alone.stop();
  group.network.filter = () => false;
  const pending = leader.node.transferLeadership(one.id, { deadlineMs: 200 });
  const late = refusalOf(group, pending);
  const other = await refusalOf(group, leader.node.transferLeadership(two.id));
  expect([other.code, other.reason]).toEqual(["proposalDropped", "transferInProgress"]);
  expect((await late).code).toBe("deadlineExceeded");
  group.network.heal();
  await group.stop();
});

test("a transfer that the core abandons is retried until the deadline", async () => {
  const { group, leader, follower: target } = await settledGroup();
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgTimeoutNow;
  const moved = leader.node.transferLeadership(target.id);
  await group.clock.advance(1.05 * ELECTION_MS);
  expect(leader.node.status().transferringTo).toBeUndefined();
  group.network.heal();
  await group.settled(moved);
  expect(await moved).toBe(target.id);
  await group.stop();
});

test("a transfer with several callers continues when one of them cancels", async () => {
  const { group, leader, follower } = await settledGroup();
  const { id } = follower;
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgTimeoutNow;
  const impatient = new AbortController();
  const given = errorOf(leader.node.transferLeadership(id, { signal: impatient.signal }));
  const patient = [leader.node.transferLeadership(id), leader.node.transferLeadership(id)];
  await group.clock.settle();
  expect(leader.node.status().transferringTo).toBe(id);
  impatient.abort();
  expect((await given).code).toBe("aborted");
  await group.clock.advance(1.05 * ELECTION_MS);
  group.network.heal();
  await group.settled(Promise.all(patient));
  expect(await Promise.all(patient)).toEqual([id, id]);
  await group.stop();
});

test("a transfer that timed out does not happen when its target returns", async () => {
  const { group, leader, follower: target } = await settledGroup();
  group.network.isolate(target.id);
  const late = refusalOf(group, leader.node.transferLeadership(target.id, { deadlineMs: ELECTION_MS }));
  expect((await late).code).toBe("deadlineExceeded");
  await group.clock.advance(ELECTION_MS);
  group.network.heal();
  await group.clock.advance(3 * ELECTION_MS);
  expect(group.leader()).toBe(leader);
  await group.stop();
});

test.each([0, 1])("a leader stopped during a transfer keeps its target (follower %i)", async (nth) => {
  const { group, leader, followers } = await settledGroup();
  const id = followers[nth]?.id ?? 0n;
  const named = leader.node.transferLeadership(id);
  const stopped = leader.node.stop();
  await group.settled(stopped);
  expect([await named, group.leader()?.id]).toEqual([id, id]);
  await stopped;
  await group.stop();
});

test.each<readonly [string, (group: Group, id: bigint) => unknown, number]>([
  ["is starting", (group, id) => group.crash(id), 2 * TICK_MS],
  ["no longer responds", (group, id) => (group.network.filter = ({ from }) => from !== id), 2 * ELECTION_MS],
])("a stopping leader picks another target if the given one %s", async (_, lose, forMs) => {
  const group = await Group.led([...IDS, 4n, 5n]);
  const leader = await group.elect();
  const id = (leader.id % 3n) + 1n;
  lose(group, id);
  await group.clock.advance(forMs);
  const request = () => errorOf(leader.node.transferLeadership(id, { deadlineMs: 60_000 }));
  const named = Promise.all([request(), request()]);
  const stopped = leader.node.stop();
  await group.clock.advance(ELECTION_MS / 2);
  expect(group.leader()).toBeDefined();
  expect(group.leader()).not.toBe(leader);
  for (const error of await named)
    expect(error).toMatchObject({ code: "proposalDropped", reason: "transferInProgress" });
  await stopped;
  await group.stop();
});

test("a stopping leader waits for the given target if there is no other", async () => {
  const group = await Group.led([1n, 2n]);
  const leader = await group.elect();
  const id = (leader.id % 3n) + 1n;
  const crashed = group.crash(id);
  await group.clock.advance(2 * TICK_MS);
  const named = leader.node.transferLeadership(id);
  const stopped = leader.node.stop();
  await group.restart(crashed);
  await group.settled(stopped);
  expect(await named).toBe(id);
  await stopped;
  await group.stop();
});

test("a node that has handed over is not a transfer target until it leads again", async () => {
  const { group, leader, follower: near, other: far } = await settledGroup();
  for (const { node } of [near, leader]) {
    await group.settled(node.internals.handOver());
    await group.clock.advance(2 * TICK_MS);
  }
  expect(group.leader()).toBe(far);
  const eligible = () => [near.id, leader.id].filter((id) => far.node.internals.hasFreeSpace(id));
  expect(eligible(), "eligible targets").toEqual([]);
  for (const [from, to] of [
    [far, leader],
    [leader, far],
  ] as const) {
    await group.settled(from.node.transferLeadership(to.id));
    await group.clock.advance(2 * TICK_MS);
  }
  expect(eligible(), "eligible targets").toEqual([leader.id]);
  await group.stop();
});

test("a learner is no valid target, and a follower without a target names the leader", async () => {
  const { group, leader, follower } = await settledGroup();
  await resultOf(group, leader.node.addLearner(4n, addressOf(4n)));
  expect((await refusalOf(group, leader.node.transferLeadership(4n))).code).toBe("invalidArgument");
  expect((await errorOf(follower.node.transferLeadership())).leaderHint).toBe(leader.id);
  await group.stop();
});

test("a transfer does not resolve when a different node becomes leader", async () => {
  const { group, leader, follower, other } = await settledGroup();
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgTransferLeader;
  const requested = errorOf(follower.node.transferLeadership(follower.id, { deadlineMs: ELECTION_MS }));
  await resultOf(group, leader.node.transferLeadership(other.id));
  expect((await resultOf(group, requested)).message).toBe(
    `node ${follower.id} did not become leader before the deadline`,
  );
  await group.stop();
});

test("a follower repeats a transfer request only after the leader has abandoned it", async () => {
  const { group, follower } = await settledGroup();
  const startMs = group.clock.nowMs();
  const requestedMs: number[] = [];
  group.network.filter = ({ msgType }) =>
    msgType !== MessageType.MsgTransferLeader || requestedMs.push(group.clock.nowMs() - startMs) === 0;
  await refusalOf(group, follower.node.transferLeadership(follower.id, { deadlineMs: 3 * ELECTION_MS }));
  expect(requestedMs).toEqual([0, 1_200, 2_400]);
  await group.stop();
});

test("a leader that cannot hand over removes itself after an election timeout", async () => {
  const { group, leader } = await settledGroup();
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgTimeoutNow;
  const { voters } = await resultOf(group, leader.node.removeNode(leader.id, { handOver: true }));
  expect(voters).not.toContain(leader.id);
  expect(leader.warnings).toContain("leadership was not transferred before this node leaves the group");
  await group.stop();
});

/** Lets a single node add a learner, and returns as soon as the promotion has succeeded. */
async function justPromoted(latencyMs = () => 0): Promise<Group> {
  const group = await Group.led([1n]);
  group.network.latencyMs = latencyMs;
  await group.add(2n);
  await resultOf(group, group.node(1n).addLearner(2n, addressOf(2n)));
  await group.clock.advance(5 * TICK_MS);
  let isPromoted = false;
  void group
    .node(1n)
    .promote(2n)
    .then(() => (isPromoted = true));
  for (let ms = 0; !isPromoted && ms < ELECTION_MS; ms++) await group.clock.advance(1);
  expect(isPromoted).toBe(true);
  return group;
}

test("the first transfer after a promotion succeeds, although messages overtake each other", async () => {
  for (let seed = 1; seed <= 20; seed++) {
    const random = new Random(seed);
    const group = await justPromoted(() => random.between(0, 20));
    const refusal = await refusalOf(group, group.node(1n).removeNode(1n, { handOver: true }));
    expect([refusal.code, refusal.leaderHint], `seed ${seed}`).toEqual(["notLeader", 2n]);
    await resultOf(group, group.node(2n).removeNode(1n, { handOver: true }));
    group.crash(1n);
    expect(await group.propose(2n, "x"), `seed ${seed}`).toMatch(/^x@/);
    await group.stop();
  }
});

test("leadership moves to a member whose responses have no commit index", async () => {
  const group = await Group.led([1n]);
  group.network.filter = (message) => {
    if (message.from === 2n) message.commit = 0n;
    return true;
  };
  await group.add(2n);
  await resultOf(group, group.node(1n).addLearner(2n, addressOf(2n)));
  await group.clock.advance(5 * TICK_MS);
  await resultOf(group, group.node(1n).promote(2n));
  await group.clock.advance(5 * TICK_MS);
  await resultOf(group, group.node(1n).transferLeadership(2n));
  expect(group.node(2n).isLeader).toBe(true);
  await group.stop();
});

test.each<readonly [string, readonly bigint[], "remove" | "demote", number]>([
  ["one of two voters is removed", [1n, 2n], "remove", 1],
  ["one of two voters is demoted", [1n, 2n], "demote", 1],
  ["two of three voters are removed", IDS, "remove", 2],
  ["two of four voters are removed", [...IDS, 4n], "remove", 2],
])("a leader that cannot hand over stays if %s", async (_, ids, type, count) => {
  const group = await Group.led(ids);
  await group.clock.advance(3 * TICK_MS);
  const { id, node } = await group.elect();
  const steps = [id, ...ids.filter((other) => other !== id)].slice(0, count).map((id) => ({ type, id }));
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgTimeoutNow;
  const refusal = await refusalOf(group, node.changeMembership(steps, { handOver: true }));
  expect(refusal).toMatchObject({ code: "proposalDropped", outcome: "notApplied" });
  expect(await group.propose(id, "x")).toMatch(/^x@/);
  expect(node.membership.voters).toEqual(ids);
  group.network.heal();
  expect((await refusalOf(group, node.changeMembership(steps, { handOver: true }))).code).toBe("notLeader");
  await group.stop();
});

test.each<readonly [string, MembershipOptions, readonly MembershipStep[]]>([
  ["with force", { handOver: true, force: true }, []],
  ["without handOver", {}, []],
  [
    "if no old voter stays",
    { handOver: true },
    [
      { type: "remove", id: 2n },
      { type: "promote", id: 3n },
    ],
  ],
])("one of two voters removes itself as leader %s", async (_, options, further) => {
  const group = await justPromoted();
  await group.add(3n);
  await resultOf(group, group.node(1n).addLearner(3n, addressOf(3n)));
  if (further.length > 0) await group.clock.advance(5 * TICK_MS);
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgTimeoutNow;
  const change = group.node(1n).changeMembership([{ type: "remove", id: 1n }, ...further], options);
  expect((await resultOf(group, change)).voters).not.toContain(1n);
  await group.stop();
});

test("a leader that cannot hand over stays if the old voters that stay and respond are no majority", async () => {
  const group = await Group.led([...IDS, 4n]);
  const { id, node } = await group.elect();
  group.crash(id === 4n ? 3n : 4n);
  await group.clock.advance(2 * ELECTION_MS);
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgTimeoutNow;
  const refusal = await refusalOf(group, node.removeNode(id, { handOver: true }));
  expect(refusal).toMatchObject({ code: "proposalDropped", outcome: "notApplied" });
  await group.stop();
});

test("a leader stays if the only old voter that would stay is down", async () => {
  const { group, leader, follower, other } = await settledGroup();
  for (const id of [4n, 5n]) {
    await group.add(id);
    await resultOf(group, leader.node.addLearner(id, addressOf(id)));
  }
  group.crash(other.id);
  await group.clock.advance(2 * ELECTION_MS);
  const members = [other.id, 4n, 5n].map((id) => ({ id, address: addressOf(id) }));
  const refusal = await refusalOf(
    group,
    leader.node.internals.changeMembershipTo(members, { handOver: true }),
  );
  expect(refusal).toMatchObject({ code: "proposalDropped", outcome: "notApplied" });
  expect(follower.node.membership.voters).toEqual(IDS);
  await group.stop();
});

test.each<readonly [string, MembershipOptions]>([
  ["aborted", { signal: AbortSignal.abort() }],
  ["invalidArgument", { deadlineMs: 0 }],
])("the removal of one of two voters still reports %s", async (code, options) => {
  const group = await justPromoted();
  const refusal = await refusalOf(group, group.node(1n).removeNode(1n, { ...options, handOver: true }));
  expect(refusal).toMatchObject({ code, outcome: "notApplied" });
  await group.stop();
});

test("a forced removal does not try to hand over to a silent node", async () => {
  const { group, leader, follower, other } = await settledGroup();
  group.network.filter = ({ from }) => from !== follower.id;
  await group.clock.advance(ELECTION_MS + TICK_MS);
  const steps = [leader, other].map(({ id }) => ({ type: "remove", id }) as const);
  leader.node.changeMembership(steps, { handOver: true, force: true }).catch(() => {});
  await group.clock.settle();
  expect(leader.node.status().transferringTo).toBeUndefined();
  expect(leader.node.membership.voters).toEqual([follower.id]);
  await group.stop();
});

test("aborting a removal during its handover rejects at once and changes nothing", async () => {
  const { group, leader } = await settledGroup();
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgTimeoutNow;
  const caller = new AbortController();
  const removed = errorOf(leader.node.removeNode(leader.id, { handOver: true, signal: caller.signal }));
  await group.clock.settle();
  caller.abort();
  const ended = await Promise.race([removed, group.clock.settle()]);
  expect(ended).toMatchObject({ code: "aborted", mayBeApplied: false });
  await group.stop();
});
