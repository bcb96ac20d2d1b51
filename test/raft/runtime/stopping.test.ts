// Tests the timeout of each step of stopping a node, with real nodes on in-memory ports.

import { expect, test, vi } from "vitest";
import { MessageType } from "../../../src/gen/eraftpb_pb.js";
import type { RaftNode } from "../../../src/raft/runtime/raft-node.js";
import { gate } from "../../support/gate.js";
import { ELECTION_MS, Group, TICK_MS } from "../../support/node-harness.js";
import { TestLiveness } from "../../support/node-liveness.js";
import { bytesOf } from "../../support/node-machine.js";
import { holdDisk, holdMachine, resultOf, settledGroup } from "./support.js";

async function durationMs(group: Group, work: Promise<unknown>): Promise<number> {
  const startMs = group.clock.nowMs();
  return resultOf(
    group,
    work.then(() => group.clock.nowMs() - startMs),
  );
}

test.each<[string, (node: RaftNode) => Promise<void>, number]>([
  ["stop", (node) => node.stop(), ELECTION_MS],
  ["stop with handOverMs", (node) => node.stop({ handOverMs: 300 }), 300],
  ["handOver", (node) => node.internals.handOver(), ELECTION_MS],
  ["handOver with deadlineMs", (node) => node.internals.handOver({ deadlineMs: 300 }), 300],
])("%s waits for the transfer, and then equally long for proposals", async (_, end, eachMs) => {
  const { group, leader } = await settledGroup();
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgAppendResponse;
  leader.node.propose(bytesOf("x")).catch(() => {});
  expect(await durationMs(group, end(leader.node))).toBe(2 * eachMs);
  expect(leader.warnings).toEqual([
    expect.stringContaining("leadership was not transferred before the stop"),
  ]);
  await group.stop();
});

test("handOver() returns at once without a target or while the node is stopping", async () => {
  const alone = await Group.led([1n]);
  const release = holdDisk(alone.at(1n));
  alone
    .node(1n)
    .propose(bytesOf("x"))
    .catch(() => {});
  expect(await durationMs(alone, alone.node(1n).internals.handOver())).toBe(0);
  release();
  await alone.stop();

  const { group, leader } = await settledGroup();
  group.network.filter = () => false;
  void leader.node.stop();
  expect(await durationMs(group, leader.node.internals.handOver())).toBe(0);
  await group.stop();
});

test("a node that fails while draining proposals stops waiting and stays failed", async () => {
  const group = await Group.led([1n]);
  const { node } = group.at(1n);
  holdDisk(group.at(1n));
  node.propose(bytesOf("x")).catch(() => {});
  group.clock.after(TICK_MS, () => node.fail(new Error("its disk is gone")));
  const stopped = node.stop();
  expect(node.status().state).toBe("stopping");
  expect(await durationMs(group, stopped)).toBeLessThan(2 * TICK_MS);
  expect(node.status().state).toBe("failed");
});

test("parts are closed in sequence, with 30 seconds each", async () => {
  const group = await Group.led([1n]);
  const { node, log, machine } = group.at(1n);
  await group.clock.settle();
  const { open: finish, opened: finished } = gate();
  log.close = () => finished;
  const stopped = vi.fn();
  void node.stopped.then(stopped);
  const disposed = node[Symbol.asyncDispose]();
  expect(node.stop()).toBe(disposed);
  await group.clock.advance(29_999);
  expect(machine.closed).toBe(false);
  expect(stopped).not.toHaveBeenCalled();
  const refused = expect(disposed).rejects.toThrow(AggregateError);
  await group.clock.advance(1);
  await refused;
  expect(stopped).toHaveBeenCalled();
  finish();
});

test("a failed node closes its transport once, and the rest after apply returns", async () => {
  const group = await Group.led([1n]);
  const { node, events } = group.at(1n);
  const release = holdMachine(group.at(1n));
  node.propose(bytesOf("x")).catch(() => {});
  await group.clock.settle();
  node.fail(new Error("its disk is gone"));
  const stopped = node.stop();
  await group.clock.advance(TICK_MS);
  const closed = () => events.filter((event) => event.endsWith(".close"));
  expect(closed()).toEqual(["transport.close"]);
  release();
  await resultOf(group, stopped);
  expect(closed()).toEqual(["transport.close", "log.close", "machine.close"]);
});

test("a failed leader notifies each member once that it has stepped down", async () => {
  const { group, leader, follower, other } = await settledGroup({ liveness: new TestLiveness() });
  leader.events.length = 0;
  leader.node.fail(new Error("its disk is gone"));
  await resultOf(group, leader.node.stop());
  expect(leader.events.filter((event) => event.startsWith("send"))).toEqual(
    [follower, other].map(({ id }) => `send MsgHeartbeatResponse to ${id} index=0`),
  );
  await group.stop();
});
