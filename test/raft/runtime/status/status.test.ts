// Tests a node's full status and its events, with real nodes on in-memory ports.

import { expect, test } from "vitest";
import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { newMessage } from "../../../../src/raft/core/messages.js";
import { NO_MEMBERSHIP } from "../../../../src/raft/runtime/membership/membership.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { EventHub } from "../../../../src/raft/runtime/status/events.js";
import { addressOf, ELECTION_MS, Group, type Station } from "../../../support/node-harness.js";
import { bytesOf } from "../../../support/node-machine.js";
import { nodeStatus } from "../../../support/node-status.js";
import { holdDisk, holdMachine, resultOf, settledGroup } from "../support.js";

test("a node without a group has an empty status", async () => {
  const group = await Group.of([]);
  const { node } = await group.add(7n);
  expect(node.status()).toEqual(
    nodeStatus({
      id: 7n,
      clusterId: "test",
      role: "follower",
      leaderId: undefined,
      leaderAddress: undefined,
      firstIndex: 1n,
      membership: NO_MEMBERSHIP,
      member: false,
      promotable: false,
    }),
  );
  expect(node).toMatchObject({ id: 7n, clusterId: "test", isMember: false, failure: undefined });
  await group.stop();
});

test("a leader under load reports the progress of each stage", async () => {
  const { group, leader, follower } = await settledGroup();
  const { id, node, log } = leader;
  const write = async (count: number) => {
    for (let nth = 0; nth < count; nth += 1) node.propose(bytesOf("x")).catch(() => {});
    await group.clock.settle();
  };
  await write(2);
  await resultOf(group, node.takeSnapshot());
  await write(1);
  const releases = [holdMachine(leader)];
  await write(1);
  group.network.disconnect(id);
  await write(1);
  releases.push(holdDisk(leader));
  for (const count of [1, 2]) await write(count);
  for (let nth = 0; nth < 4; nth += 1) node.readIndex().catch(() => {});
  node.transferLeadership(follower.id).catch(() => {});
  await group.clock.settle();
  log.space.state = "full";
  const indexes = {
    firstIndex: 2n,
    snapshotIndex: 4n,
    applied: 5n,
    commit: 6n,
    persisted: 7n,
    lastIndex: 10n,
  };
  expect(node.status()).toEqual(
    nodeStatus({
      id,
      clusterId: "test",
      term: 2n,
      vote: id,
      leaderId: id,
      leaderAddress: addressOf(id),
      ...indexes,
      pendingProposals: 5,
      pendingReads: 4,
      readysInFlight: 2,
      space: "full",
      transferringTo: follower.id,
      membership: follower.node.membership,
      progress: expect.any(Array),
    }),
  );
  expect(node).toMatchObject({ applied: 5n, commit: 6n, term: 2n });

  node.fail(new Error("its disk is gone"));
  expect(node.status()).toMatchObject({ transferringTo: undefined, progress: [], leaderAddress: undefined });
  for (const release of releases) release();
  await group.stop();
});

test("a learner reports its leader's address and is not promotable", async () => {
  const group = await Group.led([1n]);
  const { node } = await group.add(2n);
  await resultOf(group, group.node(1n).addLearner(2n, addressOf(2n)));
  await group.clock.advance(ELECTION_MS);
  const leader = { leaderId: 1n, leaderAddress: addressOf(1n) };
  expect(node.status()).toMatchObject({ ...leader, vote: undefined, member: true, promotable: false });
  expect(node).toMatchObject({ ...leader, isMember: true, isLeader: false });
  await group.stop();
});

/** Records every event from now on. */
function recordEvents({ node }: Station): readonly string[] {
  const received: string[] = [];
  for (const name of ["leader", "role", "snapshot", "fatal"] as const)
    node.on(name, (event) => received.push(`${name} ${Object.values(event).map(String)}`));
  node.on("membership", ({ membership, removed }) =>
    received.push(`membership ${membership.index},${removed}`),
  );
  return received;
}

test("each event is emitted once, with its term, over a group's lifetime", async () => {
  const group = await Group.of([]);
  const [first, second, third] = [await group.add(1n), await group.add(2n), await group.add(3n)];
  const received = [first, second, third].map(recordEvents);
  await resultOf(group, first.node.initialize([{ id: 1, address: addressOf(1n) }]));
  await group.elect();
  await resultOf(group, first.node.addLearner(2n, addressOf(2n)));
  await group.clock.advance(ELECTION_MS);
  await resultOf(group, first.node.updateAddress(2n, "elsewhere:1"));
  await group.stop();
  expect(received).toEqual([
    [
      "membership 1,false",
      "role candidate,2",
      "leader 1,2",
      "role leader,2",
      "membership 3,false",
      "snapshot created,3,2",
      "membership 4,false",
      "leader undefined,2",
      "role follower,2",
    ],
    [
      "leader 1,2",
      "membership 3,false",
      "role learner,2",
      "snapshot installed,3,2",
      "membership 4,false",
      "leader undefined,2",
    ],
    [],
  ]);
});

test("an event can be serialised as JSON", async () => {
  const group = await Group.of([1n]);
  const roles = group.node(1n).events("role");
  await group.elect();
  expect(JSON.stringify((await roles.next()).value)).toBe('{"role":"candidate","term":"2"}');
  await group.stop();
});

test("a listener added during an event receives only later events", () => {
  const events = new EventHub(SILENT);
  const received: string[] = [];
  const cancel = events.on("space", () => {
    cancel();
    events.on("space", ({ state }) => received.push(state));
  });
  for (const state of ["full", "ok"] as const) events.emit("space", { state });
  expect(received).toEqual(["ok"]);
});

test("the status shows queued messages, and refused ones count as dropped", async () => {
  const { group, leader } = await settledGroup();
  const { id, node } = leader;
  const before = node.metrics.counters;
  const stranger = { from: 9n, term: node.term };
  group.network
    .inboxOf(id)
    .step([
      newMessage(MessageType.MsgHeartbeat, id, { ...stranger, commit: 99n }),
      newMessage(MessageType.MsgAppendResponse, id, stranger),
    ]);
  expect(node.status().inboxMessages).toBe(2);
  await group.clock.settle();
  expect(node.metrics.counters).toEqual({
    ...before,
    messagesReceived: before.messagesReceived + 2,
    messagesDropped: before.messagesDropped + 2,
  });
  await group.stop();
});
