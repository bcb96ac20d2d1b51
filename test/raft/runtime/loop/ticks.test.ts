// Tests the order in which a node handles messages and ticks of the same turn, with real nodes on in-memory ports.

import { expect, test } from "vitest";
import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { newMessage, newNormalEntry } from "../../../../src/raft/core/messages.js";
import { Group, type Station, TICK_MS } from "../../../support/node-harness.js";

test("a heartbeat is handled before due ticks, even behind a large backlog", async () => {
  const campaigns = ({ events }: Station) =>
    events.filter((event) => event.includes("MsgRequestPreVote")).length;
  const partitioned = async () => {
    const group = await Group.led([1n, 2n]);
    group.network.isolate(1n);
    return { group, follower: group.at(2n), before: campaigns(group.at(2n)) };
  };
  const first = await partitioned();
  let ticks = 0;
  for (; campaigns(first.follower) === first.before; ticks += 1) await first.group.clock.advance(TICK_MS);

  const { group, follower, before } = await partitioned();
  await group.clock.advance((ticks - 1) * TICK_MS);
  const { term } = follower.node.status();
  const large = newNormalEntry(0n, 0n, new Uint8Array(300_000));
  const proposal = newMessage(MessageType.MsgPropose, 2n, { from: 1n, entries: [large] });
  const heartbeat = newMessage(MessageType.MsgHeartbeat, 2n, { from: 1n, term });
  group.clock.after(TICK_MS, () => group.network.inboxOf(2n).step([proposal, proposal, heartbeat]));
  await group.clock.stall(TICK_MS);
  expect(campaigns(follower)).toBe(before);
});

test("an overloaded leader still ticks", async () => {
  const group = await Group.led([1n, 2n]);
  const { id, events, node } = await group.elect();
  const from = id === 1n ? 2n : 1n;
  const context = new Uint8Array(300_000);
  const late = newMessage(MessageType.MsgRequestVoteResponse, id, { from, term: node.term, context });
  let left = 40;
  let heartbeats = 0;
  const flood = () => {
    group.network.inboxOf(id).step([late]);
    left -= 1;
    if (left > 0) group.clock.soon(flood);
    else heartbeats = events.filter((event) => event.startsWith("send MsgHeartbeat ")).length;
  };
  group.clock.after(TICK_MS, () => {
    group.network.inboxOf(id).step([late, late]);
    events.length = 0;
    flood();
  });
  await group.clock.stall(TICK_MS);
  expect([left, heartbeats]).toEqual([0, 1]);
  await group.stop();
});

test("a node continues at once with messages that exceed one turn", async () => {
  const group = await Group.led([1n, 2n]);
  const { id, node } = await group.elect();
  const fields = { from: id === 1n ? 2n : 1n, term: node.term, context: new Uint8Array(300_000) };
  const late = newMessage(MessageType.MsgRequestVoteResponse, id, fields);
  group.network.inboxOf(id).step([late, late, late]);
  // No time passes.
  await group.clock.settle();
  expect(node.status().inboxMessages).toBe(0);
  await group.stop();
});

test.each([
  { stalledTicks: 2, ticks: 2, skippedTicks: 0, warnings: 0 },
  { stalledTicks: 3, ticks: 2, skippedTicks: 1, warnings: 1 },
])("a node catches up after a stall, and warns only if it skips ticks: %o", async (given) => {
  const group = await Group.led([1n]);
  const { node, warnings } = group.at(1n);
  const stalls = node.events("stall");
  const before = node.metrics.counters.ticks;
  await group.clock.stall(given.stalledTicks * TICK_MS);
  expect(node.metrics.counters.ticks - before).toBe(given.ticks);
  expect(warnings).toHaveLength(given.warnings);
  await group.stop();
  const stalledMs = (given.stalledTicks - 1) * TICK_MS;
  expect((await stalls.next()).value).toEqual({ stalledMs, skippedTicks: given.skippedTicks });
});

test("a node yields to the event loop between two large messages", async () => {
  const group = await Group.led([1n]);
  const large = newMessage(MessageType.MsgHeartbeatResponse, 1n, {
    from: 2n,
    context: new Uint8Array(200_000),
  });
  group.network.inboxOf(1n).step([large, large]);
  const waiting = new Promise((resolve) =>
    group.clock.soon(() => resolve(group.node(1n).status().inboxMessages)),
  );
  await group.clock.settle();
  expect(await waiting).toBe(1);
  await group.stop();
});

test("a restarted node applies committed entries without waiting for a tick", async () => {
  const group = await Group.led([1n]);
  group.at(1n).machine.lazy = true;
  await group.propose(1n, "x");
  const { machine } = await group.restart(group.crash(1n));
  expect(machine.commands).toEqual(["x"]);
  await group.stop();
});
