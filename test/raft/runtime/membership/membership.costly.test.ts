// Tests membership changes as an operator makes them, with real nodes on in-memory ports.

import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import {
  ConfChangeTransition,
  ConfChangeType,
  ConfChangeV2Schema,
  ConfStateSchema,
  MessageType,
} from "../../../../src/gen/eraftpb_pb.js";
import { factsOf } from "../../../../src/raft/runtime/error-facts.js";
import { NodeRemoved } from "../../../../src/raft/runtime/errors.js";
import type { Membership } from "../../../../src/raft/runtime/membership/membership.js";
import type { MembershipOptions } from "../../../../src/raft/runtime/membership/membership-change.js";
import type { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import { addressOf, ELECTION_MS, errorOf, Group } from "../../../support/node-harness.js";
import { bytesOf } from "../../../support/node-machine.js";
import { holdDisk, holdMachine, refusalOf, resultOf, settledGroup } from "../support.js";

const IDS = [1n, 2n, 3n];

test("a blank node joins as a learner, catches up by snapshot, is promoted and leads", async () => {
  const { group, leader } = await settledGroup();
  for (const text of ["a", "b", "c"]) await group.propose(leader.id, text);
  const blank = await group.add(4n);
  expect(blank.node.status()).toMatchObject({ role: "follower", member: false, promotable: false });
  const roles: string[] = [];
  blank.node.on("role", ({ role }) => roles.push(role));

  const added = await resultOf(group, leader.node.addLearner(4n, addressOf(4n)));
  expect(added.learners).toEqual([4n]);
  expect(added.addresses.get(4n)).toBe(addressOf(4n));
  await group.clock.advance(ELECTION_MS);
  expect(blank.machine.commands).toEqual(["a", "b", "c"]);
  expect(blank.machine.restoredAt).toHaveLength(1);
  expect(blank.node.status()).toMatchObject({ role: "learner", member: true });
  expect(blank.node.membership.addresses.get(leader.id)).toBe(addressOf(leader.id));

  const promoted = await resultOf(group, leader.node.promote(4n));
  expect(promoted.voters).toEqual([1n, 2n, 3n, 4n]);
  await group.clock.advance(300);
  expect(await resultOf(group, leader.node.transferLeadership(4n))).toBe(4n);
  expect(blank.node.isLeader).toBe(true);
  expect(roles).toEqual(["learner", "follower", "candidate", "leader"]);
  expect(await group.propose(4n, "d")).toMatch(/^d@/);
  await group.stop();
});

test("a newly elected leader queues a change instead of refusing it", async () => {
  const { group, leader, follower: next } = await settledGroup();
  let change: Promise<Membership> | undefined;
  next.node.on("role", ({ role }) => {
    if (role === "leader") change = next.node.addLearner(9n, addressOf(9n), { deadlineMs: 5_000 });
  });
  // The next leader has this entry when it is elected, but does not know that it is committed.
  const write = leader.node.propose(bytesOf("x"));
  const transfer = leader.node.transferLeadership(next.id);
  await group.settled(Promise.all([write, transfer]));
  if (change === undefined) throw new Error("the follower never became leader");
  expect((await resultOf(group, change)).learners).toEqual([9n]);
  await group.stop();
});

test("a removed node learns of its removal, stays up and does not disrupt the group", async () => {
  const { group, leader, follower: gone } = await settledGroup();
  const reported: boolean[] = [];
  gone.node.on("membership", ({ removed }) => reported.push(removed));
  const after = await resultOf(group, leader.node.removeNode(gone.id));
  expect(after.voters).not.toContain(gone.id);
  expect(after.addresses.has(gone.id)).toBe(false);
  await group.clock.advance(5 * ELECTION_MS);
  expect(reported).toEqual([true]);
  expect(gone.node.status()).toMatchObject({ state: "running", member: false, role: "follower" });
  expect(leader.node.isLeader).toBe(true);
  expect(group.network.members.get(leader.id)?.has(gone.id)).toBe(false);
  await group.propose(leader.id, "x");
  expect(gone.machine.commands).toEqual([]);
  await group.stop();
});

test("a leader that removes itself steps down, and the group continues", async () => {
  const { group, leader, followers } = await settledGroup();
  await resultOf(group, leader.node.removeNode(leader.id));
  await group.clock.advance(4 * ELECTION_MS);
  expect(leader.node.isLeader).toBe(false);
  const next = group.stations.find(({ node }) => node.isLeader);
  expect(followers.map(({ id }) => id)).toContain(next?.id);
  expect(await group.propose(next?.id ?? 0n, "x")).toMatch(/^x@/);
  await group.stop();
});

const CHANGES: Readonly<Record<string, (node: RaftNode, options: MembershipOptions) => Promise<Membership>>> =
  {
    changeMembership: (node, options) =>
      node.changeMembership([{ type: "addLearner", id: 4n, address: addressOf(4n) }], options),
    changeMembershipTo: (node, options) =>
      node.internals.changeMembershipTo(
        [...IDS.map((id) => ({ id })), { id: 4n, address: "d:1", learner: true }],
        options,
      ),
    addLearner: (node, options) => node.addLearner(4n, addressOf(4n), options),
  };

test.each(Object.entries(CHANGES))(
  "one deadline, given or default, covers all phases of %s",
  async (_, change) => {
    for (const [options, defaultDeadlineMs] of [
      [{ deadlineMs: ELECTION_MS }, 60_000],
      [{}, ELECTION_MS],
    ] as const) {
      const group = await Group.led(IDS, { limits: { defaultDeadlineMs } });
      await group.clock.advance(300);
      const { machine, node } = group.at(2n);
      const open = holdMachine({ machine });
      await group.settled(group.node(1n).transferLeadership(2n));
      const startMs = group.clock.nowMs();
      const ended = errorOf(change(node, options)).then(({ code }) => [code, group.clock.nowMs() - startMs]);
      // The leader first has to apply earlier entries, and then the change reaches no follower.
      await group.clock.advance(0.6 * ELECTION_MS);
      group.network.filter = () => false;
      open();
      await group.settled(ended);
      expect(await ended).toEqual(["deadlineExceeded", ELECTION_MS]);
      group.network.heal();
      await group.stop();
    }
  },
);

test("a multi-step change uses joint consensus and resolves after leaving it", async () => {
  const { group, leader, follower: gone } = await settledGroup();
  await group.add(4n);
  const kinds: string[] = [];
  leader.node.on("membership", ({ membership }) =>
    kinds.push(membership.votersOutgoing.length > 0 ? "joint" : "simple"),
  );
  await resultOf(group, leader.node.addLearner(4n, addressOf(4n)));
  await group.clock.advance(ELECTION_MS);
  const after = await resultOf(
    group,
    leader.node.changeMembership([
      { type: "promote", id: 4n },
      { type: "remove", id: gone.id },
    ]),
  );
  expect(kinds).toEqual(["simple", "joint", "simple"]);
  expect(after.voters).toEqual([1n, 2n, 3n, 4n].filter((id) => id !== gone.id));
  expect(after.votersOutgoing).toEqual([]);
  await group.stop();
});

test("a multi-step change resolves when its result arrives in a snapshot", async () => {
  const group = await Group.led(IDS, { compaction: { afterEntries: 4, keepEntries: 2 } });
  const { id, node, machine } = await group.elect();
  node.on("membership", ({ membership }) => {
    if (membership.votersOutgoing.length > 0) group.network.isolate(id);
  });
  const steps = [8n, 9n].map(
    (added) => ({ type: "addLearner", id: added, address: addressOf(added) }) as const,
  );
  const change = node.changeMembership(steps, { deadlineMs: 600_000 });
  await group.clock.advance(4 * ELECTION_MS);
  const next = group.stations.find((station) => station.id !== id && station.node.isLeader);
  for (let nth = 0; nth < 20; nth += 1) await group.propose(next?.id ?? 0n, `c${nth}`);
  group.network.heal();
  await group.settled(change);
  expect((await change).learners).toEqual([8n, 9n]);
  expect(machine.restoredAt).toHaveLength(1);
  await group.stop();
});

test("a change whose entry is skipped by a snapshot ends with outcomeUnknown", async () => {
  const group = await Group.led(IDS, { compaction: { afterEntries: 1, keepEntries: 0 } });
  const { id, node, machine } = await group.elect();
  group.network.isolate(id);
  const change = errorOf(node.addLearner(4n, addressOf(4n), { deadlineMs: 600_000 }));
  await group.clock.advance(3 * ELECTION_MS);
  const next = group.stations.find((station) => station.id !== id && station.node.isLeader);
  for (let nth = 0; nth < 10; nth += 1) await group.propose(next?.id ?? 0n, `c${nth}`);
  group.network.heal();
  await group.clock.advance(2 * ELECTION_MS);
  expect(machine.restoredAt).toHaveLength(1);
  const outcome = Promise.race([change.then(({ code }) => code), group.clock.settle().then(() => "none")]);
  expect(await outcome).toBe("outcomeUnknown");
  await group.stop();
});

test("a second change while one is pending is refused and changes nothing", async () => {
  const { group, leader } = await settledGroup();
  const one = leader.node.addLearner(4n, addressOf(4n));
  const two = refusalOf(group, leader.node.addLearner(5n, addressOf(5n)));
  expect((await two).code).toBe("membershipRefused");
  expect((await two).message).toContain("another change is pending");
  expect((await one).learners).toEqual([4n]);
  // The next change is accepted as soon as the first has resolved.
  expect((await resultOf(group, leader.node.addLearner(5n, addressOf(5n)))).learners).toEqual([4n, 5n]);
  await group.stop();
});

test("a change is refused if another is applied between its validation and proposal", async () => {
  const group = await Group.led([1n]);
  const leader = group.at(1n);
  const { node, log } = leader;
  await resultOf(group, node.addLearner(4n, addressOf(4n)));
  const release = holdDisk({ log });
  const removed = node.removeNode(4n);
  await group.clock.settle();
  log.release();
  await group.clock.settle();
  expect(log.waiting.at(-1), "the removal is being saved").toMatch(/^membership=/);
  // Node 4 is still a member now, but no longer in the node's next turn.
  const moved = node.updateAddress(4n, "elsewhere:1");
  release();
  await group.settled(Promise.all([removed, moved]));
  expect(node.membership.learners, "the removed node does not come back").toEqual([]);
  expect(await errorOf(moved)).toMatchObject({ code: "membershipRefused", mayBeApplied: false });
  expect(node.metrics.counters.membershipRefusals).toBe(1);
  await group.stop();
});

test("a membership listener can start the next change at once", async () => {
  const group = await Group.led([1n]);
  const leader = group.at(1n);
  const { node } = leader;
  const next = new Promise<Membership>((resolve) => {
    const cancel = node.on("membership", () => {
      cancel();
      resolve(node.addLearner(5n, addressOf(5n)));
    });
  });
  await resultOf(group, node.addLearner(4n, addressOf(4n)));
  expect((await resultOf(group, next)).learners).toEqual([4n, 5n]);
  await group.stop();
});

test("invalid changes are refused before they reach the log", async () => {
  const { group, leader, follower } = await settledGroup();
  const { node } = leader;
  const lastIndex = node.status().lastIndex;
  const cases: readonly (readonly [string, () => Promise<unknown>])[] = [
    ["is already a member", () => node.addLearner(2n, "elsewhere:1")],
    ["is already a member", () => node.addLearner(2, "elsewhere:1")],
    ["is already a member", () => node.addLearner(2n, addressOf(2n))],
    ["belongs to node 2", () => node.addLearner(4n, addressOf(2n))],
    ["needs an address", () => node.addLearner(4n, "")],
    ["is not a node id", () => node.addLearner(0n, "a:1")],
    ["is not a node id", () => node.addLearner(4.5, "a:1")],
    ["is not a learner", () => node.promote(9n)],
    ["is not a member", () => node.removeNode(9n)],
    ["at least one step", () => node.changeMembership([])],
    [
      "only once",
      () =>
        node.changeMembership([
          { type: "remove", id: 2n },
          { type: "addVoter", id: 2n, address: "b:1" },
        ]),
    ],
    [
      "the same address",
      () =>
        node.changeMembership([
          { type: "addLearner", id: 4n, address: "b:1" },
          { type: "addLearner", id: 5n, address: "b:1" },
        ]),
    ],
    [
      "at least one voter",
      () =>
        node.changeMembership(
          [1n, 2n, 3n].map((id) => ({ type: "remove" as const, id })),
          { force: true },
        ),
    ],
  ];
  for (const [why, change] of cases) {
    const error = await refusalOf(group, change());
    expect(error.message).toContain(why);
    expect(["membershipRefused", "invalidArgument"]).toContain(error.code);
  }
  const elsewhere = await refusalOf(group, follower.node.addLearner(4n, "d:1"));
  expect([elsewhere.code, elsewhere.leaderHint]).toEqual(["notLeader", leader.id]);
  expect(node.status().lastIndex).toBe(lastIndex);
  await group.stop();
});

test("addLearner() and promote() are idempotent", async () => {
  const { group, leader } = await settledGroup();
  const { node } = leader;
  const added = await resultOf(group, node.addLearner(4n, addressOf(4n)));
  expect(await resultOf(group, node.addLearner(4n, addressOf(4n)))).toEqual(added);
  expect((await refusalOf(group, node.addLearner(4n, "elsewhere:1"))).message).toContain(
    "is already a member",
  );
  const promoted = await resultOf(group, node.promote(4n, { force: true }));
  const { lastIndex } = node.status();
  expect(await resultOf(group, node.promote(4n))).toEqual(promoted);
  expect(node.status().lastIndex).toBe(lastIndex);
  await group.stop();
});

test("node IDs can be numbers", async () => {
  const { group, leader, follower } = await settledGroup();
  const { node } = leader;
  await group.add(4n);
  expect((await resultOf(group, node.addLearner(4, addressOf(4n)))).learners).toEqual([4n]);
  await group.clock.advance(ELECTION_MS);
  expect((await resultOf(group, node.promote(4))).voters).toEqual([1n, 2n, 3n, 4n]);
  expect((await resultOf(group, node.updateAddress(4, "d:1"))).addresses.get(4n)).toBe("d:1");
  expect((await resultOf(group, node.removeNode(4))).voters).toEqual([1n, 2n, 3n]);
  const target = [1, 2, 3].map((id) => ({ id }));
  expect((await resultOf(group, node.internals.changeMembershipTo(target))).voters).toEqual([1n, 2n, 3n]);
  const { id } = follower;
  expect(await resultOf(group, node.transferLeadership(Number(id)))).toBe(id);
  await group.stop();
});

test("a learner that lags is promoted only by force", async () => {
  const { group, leader } = await settledGroup();
  await resultOf(group, leader.node.addLearner(4n, addressOf(4n)));
  const error = await refusalOf(group, leader.node.promote(4n));
  expect(error.code).toBe("membershipRefused");
  expect(error.message).toContain("has not caught up");
  expect(factsOf(error)).toEqual({ condition: "learnerBehind" });
  const forced = await resultOf(group, leader.node.promote(4n, { force: true }));
  expect(forced.voters).toEqual([1n, 2n, 3n, 4n]);
  await group.stop();
});

test("a removal that leaves too few responsive voters needs force", async () => {
  const { group, leader, follower: up, other: down } = await settledGroup();
  group.network.isolate(down.id);
  await group.clock.advance(2 * ELECTION_MS);
  const error = await refusalOf(group, leader.node.removeNode(up.id));
  expect(error.message).toContain("only 1 of the 2 voters");
  expect((await resultOf(group, leader.node.removeNode(down.id))).voters).toHaveLength(2);
  await group.stop();
});

test("adding an unknown voter to a single-node group needs force", async () => {
  const group = await Group.led([1n]);
  const leader = group.at(1n);
  const add = { type: "addVoter", id: 2n, address: addressOf(2n) } as const;
  const error = await refusalOf(group, leader.node.changeMembership([add]));
  expect(error.message).toContain("add new ones as learners");
  await group.add(2n);
  const forced = await resultOf(group, leader.node.changeMembership([add], { force: true }));
  expect(forced.voters).toEqual([1n, 2n]);
  await group.stop();
});

test("a member's new address reaches every node", async () => {
  const { group, leader, follower: moved } = await settledGroup();
  await resultOf(group, leader.node.updateAddress(moved.id, "elsewhere:1"));
  await group.clock.advance(300);
  for (const { id, node } of group.stations) {
    expect(node.membership.addresses.get(moved.id)).toBe("elsewhere:1");
    expect(node.membership.voters).toEqual(IDS);
    if (id !== moved.id) expect(group.network.members.get(id)?.get(moved.id)).toBe("elsewhere:1");
  }
  await group.stop();
});

test("proposeConfChange() proposes an encoded change and returns the new ConfState", async () => {
  const { group, leader } = await settledGroup();
  const change = create(ConfChangeV2Schema, {
    transition: ConfChangeTransition.Auto,
    changes: [{ type: ConfChangeType.AddLearnerNode, nodeId: 9n }],
    context: bytesOf("not a MembershipContext \u0001"),
  });
  const response = leader.node.proposeConfChange(toBinary(ConfChangeV2Schema, change));
  await group.settled(response);
  expect(fromBinary(ConfStateSchema, await response).learners).toEqual([9n]);
  const garbled = await refusalOf(group, leader.node.proposeConfChange(Uint8Array.of(0xff, 0xff)));
  expect(garbled.code).toBe("invalidArgument");
  await group.stop();
});

test("a change that is invalid when applied is refused, and the group continues", async () => {
  // The core cannot remove the only voter.
  const change = create(ConfChangeV2Schema, {
    transition: ConfChangeTransition.Auto,
    changes: [{ type: ConfChangeType.RemoveNode, nodeId: 1n }],
  });
  const single = await Group.led([1n]);
  const error = await refusalOf(
    single,
    single.node(1n).proposeConfChange(toBinary(ConfChangeV2Schema, change)),
  );
  expect(error.code).toBe("membershipRefused");
  expect(single.node(1n).status().state).toBe("running");
  expect(await single.propose(1n, "x")).toMatch(/^x@/);
  await single.stop();
  expect(single.node(1n).status().state).toBe("stopped");
});

test("other changes are refused during an explicit joint configuration", async () => {
  const { group, leader } = await settledGroup();
  const propose = async (change: MessageInitShape<typeof ConfChangeV2Schema>) => {
    const response = leader.node.proposeConfChange(
      toBinary(ConfChangeV2Schema, create(ConfChangeV2Schema, change)),
    );
    await group.settled(response);
    return fromBinary(ConfStateSchema, await response);
  };
  const joint = await propose({
    transition: ConfChangeTransition.Explicit,
    changes: [{ type: ConfChangeType.AddLearnerNode, nodeId: 4n }],
  });
  expect(joint.votersOutgoing).toHaveLength(3);
  const error = await refusalOf(group, leader.node.addLearner(5n, addressOf(5n)));
  expect([error.code, error.message]).toEqual([
    "membershipRefused",
    "another change is pending: joint consensus is in progress",
  ]);
  expect((await propose({})).votersOutgoing).toEqual([]);
  expect((await resultOf(group, leader.node.addLearner(5n, addressOf(5n)))).learners).toEqual([4n, 5n]);
  await group.stop();
});

test("the inbox rejects a removed node until it is added again, but admits strangers", async () => {
  const { group, leader, follower: gone } = await settledGroup();
  const inbox = group.network.inboxOf(leader.id);
  expect(
    [gone.id, 9n, leader.id].filter((id) => inbox.admits(id)),
    "admitted",
  ).toEqual([gone.id, 9n]);
  await resultOf(group, leader.node.removeNode(gone.id));
  expect(inbox.admits(gone.id)).toBe(false);
  await resultOf(group, leader.node.addLearner(gone.id, addressOf(gone.id)));
  expect(inbox.admits(gone.id)).toBe(true);
  await group.stop();
  expect(inbox.admits(9n)).toBe(false);
});

test("a removed node rejects calls with notMember until it is added again", async () => {
  const { group, leader, follower: gone } = await settledGroup();
  await resultOf(group, leader.node.removeNode(gone.id));
  await group.clock.advance(300);
  expect(gone.warnings).toContain("this node was removed from its group");
  for (const call of [gone.node.propose(bytesOf("x")), gone.node.readIndex(), gone.node.requestSnapshot()]) {
    const error = await errorOf(call);
    expect([error.code, error.message]).toEqual([
      "notMember",
      "this node was removed from its group and no longer participates; nothing was done; use another node",
    ]);
  }
  await resultOf(group, leader.node.addLearner(gone.id, addressOf(gone.id)));
  await group.clock.advance(ELECTION_MS);
  expect(await resultOf(group, gone.node.readIndex())).toBeGreaterThan(0n);
  await group.stop();
});

test("removal ends a node's pending calls at once, and the removal itself resolves", async () => {
  const { group, leader, follower: gone } = await settledGroup();
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgReadIndex;
  const read = errorOf(gone.node.readIndex({ deadlineMs: 60_000 }));
  await resultOf(group, leader.node.removeNode(gone.id));
  await group.settled(read, 3);
  expect([(await read).code, (await read).message]).toEqual([
    "notMember",
    "this node was removed from its group and no longer participates; nothing was done; use another node",
  ]);

  group.network.filter = ({ to }) => to !== leader.id;
  const removal = leader.node.removeNode(leader.id, { force: true });
  await group.clock.settle();
  const command = errorOf(leader.node.propose(bytesOf("x"), { deadlineMs: 60_000 }));
  await group.clock.settle();
  group.network.heal();
  await group.settled(command, 3);
  expect((await removal).voters).not.toContain(leader.id);
  expect([(await command).code, (await command).message]).toEqual([
    "outcomeUnknown",
    "this node was removed from its group and no longer participates; " +
      "earlier proposals may or may not be applied; use another node",
  ]);
  await group.stop();
});

test("a node removed while offline and added again stays a member without a leader", async () => {
  const { group, leader, follower } = await settledGroup();
  const gone = group.crash(follower.id);
  await resultOf(group, leader.node.removeNode(gone.id));
  const { node } = await group.restart(gone);
  await group.clock.advance(3 * ELECTION_MS);
  expect((await errorOf(node.readIndex())).code).toBe("notMember");
  await resultOf(group, leader.node.addLearner(gone.id, addressOf(gone.id)));
  await group.clock.advance(ELECTION_MS);
  await resultOf(group, leader.node.promote(gone.id));
  group.network.isolate(gone.id);
  await group.clock.advance(3 * ELECTION_MS);
  expect([node.leaderId, node.isMember]).toEqual([undefined, true]);
  await group.stop();
});

test("a removed node refuses to restart, with NodeRemoved", async () => {
  const { group, leader, follower: gone } = await settledGroup();
  await resultOf(group, leader.node.removeNode(gone.id));
  await group.clock.advance(300);
  const crashed = group.crash(gone.id);
  const error: unknown = await group.restart(crashed).catch((failure: unknown) => failure);
  expect(error).toBeInstanceOf(NodeRemoved);
  expect(error).toMatchObject({ id: gone.id, index: leader.node.membership.index });
  expect(error instanceof NodeRemoved ? error.message : "").toMatch(
    /^node \d was removed from its group by the membership change at index \d+ and must not start again: .*empty data folder/,
  );
  await group.stop();
});

test("a node that crashes before or while joining is not treated as removed", async () => {
  const { group, leader } = await settledGroup();
  await group.add(4n);
  await group.restart(group.crash(4n));
  await resultOf(group, leader.node.addLearner(4n, addressOf(4n)));
  await group.clock.advance(ELECTION_MS);
  const again = await group.restart(group.crash(4n));
  await group.clock.advance(ELECTION_MS);
  expect(again.node.status()).toMatchObject({ member: true, role: "learner" });
  await group.stop();
});
