// Any unfinished work on any member keeps a group awake. Uses real nodes on in-memory ports.

import { create, toBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import {
  ConfChangeTransition,
  ConfChangeType,
  ConfChangeV2Schema,
  type Message,
  MessageType,
} from "../../../../src/gen/eraftpb_pb.js";
import { gate } from "../../../support/gate.js";
import { addressOf, ELECTION_MS, Group, type Station, TICK_MS } from "../../../support/node-harness.js";
import { TestLiveness } from "../../../support/node-liveness.js";
import { bytesOf } from "../../../support/node-machine.js";
import { holdDisk, holdMachine } from "../support.js";

const QUIET_MS = 2 * ELECTION_MS;

const sleepers = (group: Group) => group.stations.filter(({ node }) => node.isAsleep).map(({ id }) => id);

/** Three voters and a learner, all asleep. */
async function sleepingGroup() {
  const liveness = new TestLiveness();
  const group = await Group.led([1n, 2n, 3n], { liveness });
  const leader = await group.elect();
  const follower = group.at(leader.id === 3n ? 2n : 3n);
  const learner = await group.add(4n);
  await group.settled(leader.node.addLearner(4n, addressOf(4n)));
  await group.clock.advance(QUIET_MS);
  expect(sleepers(group)).toHaveLength(4);
  return { group, liveness, members: { leader, follower, learner } };
}

/** Each blocks a member and returns a function that releases it. */
const OBSTACLES: Readonly<Record<string, (station: Station, group: Group) => () => void>> = {
  "has not written an entry": holdDisk,
  "has not applied an entry": holdMachine,
  "cannot send or receive entries": ({ id }, { network }) => {
    network.filter = ({ msgType, from, to }) =>
      msgType !== MessageType.MsgAppend || (from !== id && to !== id);
    return () => network.heal();
  },
  "has a pending takeSnapshot() call": ({ node, snapshots }) => {
    const { open, opened } = gate();
    snapshots.gate = opened;
    void node.takeSnapshot({ deadlineMs: 60_000 });
    return open;
  },
};

const CASES = (["leader", "follower", "learner"] as const).flatMap((role) =>
  Object.entries(OBSTACLES).map(([name, obstruct]) => [role, name, obstruct] as const),
);

test.each(CASES)("all members wake, and stay awake, while a %s %s", async (role, _, obstruct) => {
  const { group, members } = await sleepingGroup();
  const release = obstruct(members[role], group);
  await group.settled(members.leader.node.propose(bytesOf("x"), { deadlineMs: 1 }).catch(() => undefined));
  await group.clock.advance(2 * TICK_MS);
  for (let ms = 0; ms < 2 * QUIET_MS; ms += TICK_MS) {
    await group.clock.advance(TICK_MS);
    expect(sleepers(group), `after ${ms} ms`).toEqual([]);
  }
  release();
  await group.clock.advance(QUIET_MS);
  expect(group.stations.map(({ machine }) => machine.commands)).toEqual([["x"], ["x"], ["x"], ["x"]]);
  expect(sleepers(group)).toHaveLength(4);
  await group.stop();
});

test("no member sleeps in a joint configuration", async () => {
  const { group, members } = await sleepingGroup();
  const change = (fields: Parameters<typeof create<typeof ConfChangeV2Schema>>[1]) =>
    group.settled(
      members.leader.node.proposeConfChange(toBinary(ConfChangeV2Schema, create(ConfChangeV2Schema, fields))),
    );
  await change({
    transition: ConfChangeTransition.Explicit,
    changes: [{ type: ConfChangeType.AddNode, nodeId: members.learner.id }],
  });
  await group.clock.advance(2 * QUIET_MS);
  expect(sleepers(group)).toEqual([]);
  await change({});
  await group.clock.advance(QUIET_MS);
  expect(sleepers(group)).toHaveLength(4);
  await group.stop();
});

test("a follower repeats a lost wake-up signal, and no election follows", async () => {
  const { group, members } = await sleepingGroup();
  const { leader, follower } = members;
  const { term } = leader.node;
  const sent: Message[] = [];
  group.network.filter = (message) => sent.push(message) === 0;
  await follower.node.leaderKnown();
  await group.clock.settle();
  expect(sent.map(({ to }) => to).sort()).toEqual([1n, 2n, 3n, 4n].filter((id) => id !== follower.id));
  group.network.heal();
  leader.node.internals.markInUse();
  await group.clock.advance(ELECTION_MS / 2 - TICK_MS);
  expect(leader.node.isAsleep).toBe(true);
  await group.clock.advance(TICK_MS);
  expect(leader.node.isAsleep).toBe(false);
  await group.clock.advance(QUIET_MS);
  expect([leader.node.isLeader, leader.node.term]).toEqual([true, term]);
  await group.stop();
});

test("losing or regaining a non-member's process wakes no member", async () => {
  const { group, liveness } = await sleepingGroup();
  liveness.lose(9n);
  liveness.revive(9n);
  await group.clock.settle();
  expect(sleepers(group)).toHaveLength(4);
  await group.stop();
});

test("wake-up signals go neither to members woken by the leader nor to lost ones", async () => {
  const { group, liveness, members } = await sleepingGroup();
  const { leader, follower, learner } = members;
  const sent: Message[] = [];
  group.network.filter = (message) => sent.push(message) > 0;
  await group.propose(leader.id, "x");
  await group.clock.advance(QUIET_MS);
  expect(sent.filter(({ from, to }) => from !== leader.id && to !== leader.id)).toEqual([]);

  liveness.lose(learner.id);
  leader.node.internals.markInUse();
  const before = follower.events.length;
  await follower.node.leaderKnown();
  await group.clock.settle();
  expect(leader.node.isAsleep).toBe(false);
  expect(follower.events.slice(before).filter((event) => event.includes(`to ${learner.id}`))).toEqual([]);
  await group.stop();
});

test("reads that wait for an index let a group sleep, and a write ends them", async () => {
  const { group, members } = await sleepingGroup();
  const next = members.leader.node.applied + 1n;
  const waits = group.stations.map(({ node }) =>
    node.internals.whenApplied(next, { deadlineMs: 3 * QUIET_MS }),
  );
  await group.clock.advance(2 * QUIET_MS);
  expect(sleepers(group)).toHaveLength(4);
  expect(members.leader.node.internals.hasUrgentCalls).toBe(false);
  await group.settled(Promise.all([members.leader.node.propose(bytesOf("x")), ...waits]), 0);
  await group.stop();
});
