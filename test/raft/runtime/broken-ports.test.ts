// When the transport, log, snapshot store or state machine fails or hangs, the node reports the cause and leaks nothing.

import { expect, test, vi } from "vitest";
import { RaftNode } from "../../../src/raft/runtime/raft-node.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { MemorySnapshots } from "../../../src/testing/memory-snapshots.js";
import {
  addressOf,
  bootstrapMembership,
  codeOf,
  errorOf,
  Group,
  type Station,
} from "../../support/node-harness.js";
import { MemoryLog } from "../../support/node-log.js";
import { bytesOf, NotebookMachine } from "../../support/node-machine.js";
import { resultOf, settledGroup } from "./support.js";

const BROKEN = new Error("it is broken");

test.each<readonly [string, (station: Station) => void]>([
  ["installed", ({ snapshots }) => vi.spyOn(snapshots, "install").mockRejectedValue(BROKEN)],
  ["opened", ({ snapshots }) => vi.spyOn(snapshots, "openRead").mockRejectedValue(BROKEN)],
  ["restored", ({ machine }) => vi.spyOn(machine, "restore").mockRejectedValue(BROKEN)],
  ["followed by its membership", ({ log }) => vi.spyOn(log, "saveMembership").mockRejectedValue(BROKEN)],
])("the node fails with the cause when a leader's snapshot cannot be %s", async (_, breakStep) => {
  const group = await Group.led([1n]);
  const blank = await group.add(2n);
  breakStep(blank);
  await group.settled(group.node(1n).addLearner(2n, addressOf(2n)));
  await group.settled(blank.node.fatal, 20);
  expect(blank.node.status()).toMatchObject({ state: "failed", member: false });
  expect(await blank.node.fatal).toBe(BROKEN);
  await group.stop();
});

test("a membership that cannot be saved fails the node and does not take effect", async () => {
  const group = await Group.led([1n]);
  const { node, log } = group.at(1n);
  vi.spyOn(log, "saveMembership").mockRejectedValue(BROKEN);
  const added = node.addLearner(2n, addressOf(2n));
  await group.settled(added);
  expect(node.status()).toMatchObject({ state: "failed", membership: { learners: [] } });
  expect(await errorOf(added)).toMatchObject({ code: "outcomeUnknown", cause: BROKEN });
  await group.stop();
});

test.each([
  ["an error", BROKEN],
  ["a string", BROKEN.message],
])("a log that throws %s synchronously fails the node with that message", async (_, thrown) => {
  const group = await Group.led([1n]);
  const { node, log } = group.at(1n);
  log.append = () => {
    throw thrown;
  };
  await group.settled(node.propose(bytesOf("x")), 0);
  expect(node.status().state).toBe("failed");
  expect((await node.fatal).message).toBe(BROKEN.message);
  await group.stop();
});

test("a transport that throws on an acknowledgement between turns fails the node", async () => {
  const { group, leader, follower } = await settledGroup();
  let acknowledgements = 0;
  const connect = group.network.connect(follower.snapshots, (event) => {
    if (event.startsWith("send MsgAppendResponse") && acknowledgements++ === 0) throw BROKEN;
  });
  const { node } = await group.restart(group.crash(follower.id), { transport: connect });
  await resultOf(group, leader.node.propose(bytesOf("x")));
  expect(node.failure?.message).toContain(BROKEN.message);
  await group.stop();
});

test("a hanging state machine is reported and does not block stop()", async () => {
  const group = await Group.led([1n]);
  const { node, log, machine, warnings } = group.at(1n);
  machine.gate = new Promise(() => {});
  const write = codeOf(node.propose(bytesOf("x")));
  await group.clock.settle();
  const stopped = node.stop({ handOverMs: 0, closeMs: 200 }).catch((error: unknown) => error);
  await group.clock.advance(199);
  expect([await write, machine.closed], "the state machine stays open while apply may still return").toEqual([
    "nodeStopped",
    false,
  ]);
  await group.clock.advance(1);
  expect(log.closed, "the log is closed").toBe(true);
  expect(machine.closed, "the state machine is closed").toBe(true);
  expect(await stopped).toMatchObject({
    errors: [{ message: "the calls in flight did not close within 200 ms" }],
  });
  expect(warnings.at(-1)).toMatch(/^the calls in flight did not close/);
});

test("a failure to create the transport leaves the log open for the caller", async () => {
  const clock = new ManualClock();
  const log = MemoryLog.bootstrap(clock, bootstrapMembership([1n]));
  const starting = RaftNode.start({
    id: 1n,
    clusterId: "test",
    clock,
    log,
    snapshots: new MemorySnapshots(),
    stateMachine: new NotebookMachine(),
    transport: () => {
      throw new Error("no certificate");
    },
  });
  await expect(starting).rejects.toThrow("no certificate");
  expect({ isWatched: log.space.isWatched, closed: log.closed }).toEqual({ isWatched: false, closed: false });
});
