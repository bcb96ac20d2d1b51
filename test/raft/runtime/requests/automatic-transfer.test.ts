// Tests when a leader transfers leadership automatically, and to which node. Uses real nodes on in-memory ports.

import { toBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { ConfChangeTransition, ConfChangeV2Schema, MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { change } from "../../../support/conf-changes.js";
import { ELECTION_MS, Group, type Station, TICK_MS } from "../../../support/node-harness.js";
import { bytesOf } from "../../../support/node-machine.js";
import { holdDisk, holdMachine, resultOf, settledGroup } from "../support.js";

const MIN_LEADERSHIP_MS = 60_000;

const transferAttempts = ({ warnings }: Station) =>
  warnings.filter((warning) => warning.startsWith("transferring leadership")).length;

/** Advances the clock until the leader has led for long enough to transfer. */
async function leadLongEnough(group: Group): Promise<void> {
  await group.clock.stall(MIN_LEADERSHIP_MS);
  await group.clock.advance(TICK_MS);
}

test("a leader with a full disk transfers only after leading for a minute", async () => {
  const group = await Group.led([1n, 2n, 3n]);
  const leader = await group.elect();
  await group.clock.stall(MIN_LEADERSHIP_MS - 2 * TICK_MS);
  for (const expected of [0, 1]) {
    await group.clock.advance(TICK_MS);
    leader.log.space.found("full");
    expect(transferAttempts(leader)).toBe(expected);
  }
  await group.stop();
});

test.each(["full", "exhausted"] as const)(
  "a leader whose disk is %s transfers even if its own vote is needed",
  async (state) => {
    const group = await Group.led([1n, 2n]);
    const leader = await group.elect();
    await leadLongEnough(group);
    leader.log.space.found(state);
    await group.clock.settle();
    expect(group.leader()?.id).toBe(leader.id === 1n ? 2n : 1n);
    await group.stop();
  },
);

test("a full leader does not transfer to a silent or exhausted member", async () => {
  const { group, leader, follower, other } = await settledGroup();
  await leadLongEnough(group);
  group.network.filter = ({ from }) => from !== follower.id;
  other.log.space.found("exhausted");
  await group.clock.advance(ELECTION_MS + TICK_MS);
  leader.log.space.found("full");
  expect(transferAttempts(leader)).toBe(0);
  await group.stop();
});

test("a transfer that stalls is abandoned with a warning after an election timeout", async () => {
  const { group, leader } = await settledGroup();
  await leadLongEnough(group);
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgTimeoutNow;
  leader.log.space.found("full");
  await group.clock.advance(ELECTION_MS);
  expect(leader.warnings.at(-1)).toBe(
    "leadership was not transferred, although this node has no disk space for writes",
  );
  await group.stop();
});

test.each([
  { blocker: "disk, for less than slowAppendMs", hold: holdDisk, forMs: 4 * TICK_MS },
  { blocker: "state machine", hold: holdMachine, forMs: 2 * ELECTION_MS },
])("a leader keeps leading when blocked by its $blocker", async ({ hold, forMs }) => {
  const { group, leader } = await settledGroup();
  await leadLongEnough(group);
  const release = hold(leader);
  const written = leader.node.propose(bytesOf("x"));
  await group.clock.advance(forMs);
  release();
  await resultOf(group, written);
  expect(transferAttempts(leader)).toBe(0);
  await group.stop();
});

test("a leader whose disk hangs keeps leading if the new voters need it for a quorum", async () => {
  const { group, leader } = await settledGroup();
  await leadLongEnough(group);
  const joint = change("v8 v9", ConfChangeTransition.Explicit);
  await resultOf(group, leader.node.proposeConfChange(toBinary(ConfChangeV2Schema, joint)));
  const release = holdDisk(leader);
  const written = leader.node.propose(bytesOf("x"));
  await group.clock.advance(2 * ELECTION_MS);
  expect(transferAttempts(leader)).toBe(0);
  release();
  await resultOf(group, written);
  await group.stop();
});
