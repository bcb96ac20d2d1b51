// A slow or hanging disk or state machine is reported while it lasts, and counted once. Uses real nodes on in-memory ports.

import { toBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { ConfChangeTransition, ConfChangeV2Schema } from "../../../src/gen/eraftpb_pb.js";
import { change } from "../../support/conf-changes.js";
import { codeOf, ELECTION_MS, Group, TICK_MS } from "../../support/node-harness.js";
import { bytesOf } from "../../support/node-machine.js";
import { holdDisk, holdMachine } from "./support.js";

async function alone() {
  const group = await Group.led([1n], { limits: { slowAppendMs: 500, slowApplyMs: 300 } });
  const { node, log, machine, warnings } = group.at(1n);
  const warningsAbout = (about: string) => warnings.filter((warning) => warning.includes(about));
  return { group, node, log, machine, warningsAbout };
}

test("a hanging disk is reported while it hangs and when it recovers", async () => {
  const { group, node, log, warningsAbout } = await alone();
  log.held = true;
  const responses = [node.propose(bytesOf("a"), { deadlineMs: 60_000 })];
  await group.clock.advance(4 * TICK_MS);
  responses.push(node.propose(bytesOf("b"), { deadlineMs: 60_000 }));
  expect(warningsAbout("slow disk")).toEqual([]);
  await group.clock.advance(2 * TICK_MS);
  expect(warningsAbout("slow disk")).toEqual(["slow disk: a write to the log is still running"]);
  await group.clock.advance(10 * TICK_MS);
  expect(warningsAbout("slow disk")).toHaveLength(1);
  expect(node.metrics.counters.slowAppends).toBe(1);
  log.held = false;
  log.release();
  await group.settled(Promise.all(responses));
  expect(warningsAbout("slow disk").slice(1)).toEqual(["slow disk: a write to the log has ended"]);
  // Both writes were slow, but only one in ten seconds is logged.
  expect(node.metrics.counters.slowAppends).toBe(2);
  expect(node.metrics.appendDuration.maxMs).toBeGreaterThanOrEqual(16 * TICK_MS);

  log.held = true;
  const again = node.propose(bytesOf("c"), { deadlineMs: 60_000 });
  await group.clock.advance(6 * TICK_MS);
  expect([warningsAbout("slow disk").length, node.metrics.counters.slowAppends]).toEqual([2, 3]);
  await group.clock.advance(10_000);
  expect(warningsAbout("slow disk").slice(2)).toEqual(["slow disk: a write to the log is still running"]);
  log.held = false;
  log.release();
  await group.settled(again);
  await group.stop();
});

test("a write that waits for the thread pool is not blamed on the disk", async () => {
  const { group, node, log, warningsAbout } = await alone();
  const release = holdDisk({ log: Object.assign(log, { isWaitingForThread: true }) });
  const response = node.propose(bytesOf("a"), { deadlineMs: 60_000 });
  await group.clock.advance(TICK_MS);
  const queued = node.propose(bytesOf("b"), { deadlineMs: 60_000 });
  await group.clock.advance(20_000);
  expect(node.impairment).toEqual({ kind: "logWriteHangs", message: expect.stringContaining("thread pool") });
  Object.assign(log, { isWaitingForThread: false });
  await group.clock.advance(TICK_MS);
  release();
  await group.settled(Promise.all([response, queued]));
  await group.clock.advance(TICK_MS);
  expect(node.impairment).toBeUndefined();
  expect(warningsAbout("disk")).toEqual([]);
  expect(warningsAbout("busy thread pool")).toHaveLength(3);
  await group.stop();
});

test("a disk that hangs after the thread pool has become free is blamed", async () => {
  const { group, node, log } = await alone();
  const release = holdDisk({ log: Object.assign(log, { isWaitingForThread: true }) });
  const response = node.propose(bytesOf("a"), { deadlineMs: 60_000 });
  await group.clock.advance(6_000);
  Object.assign(log, { isWaitingForThread: false });
  await group.clock.advance(1_000);
  expect(node.impairment?.message).toContain("disk");
  release();
  await group.settled(response);
  await group.stop();
});

test("a write that waits for the event loop is not blamed on the disk", async () => {
  const { group, node, log, warningsAbout } = await alone();
  const release = holdDisk({ log });
  const response = node.propose(bytesOf("a"));
  await group.clock.stall(900);
  release();
  await group.settled(response);
  expect(warningsAbout("disk")).toEqual([]);
  expect(warningsAbout("blocked event loop")).toHaveLength(2);
  await group.stop();
});

test.each([
  ["one Ready", 128, 1],
  ["maxReadysInFlight Readys", 8, 8],
])(
  "a leader whose disk hangs while writing %s transfers leadership",
  async (_, maxReadysInFlight, readys) => {
    const group = await Group.led([1n, 2n, 3n], { limits: { maxReadysInFlight } });
    const { id, node, log, machine } = await group.elect();
    const release = holdDisk({ log });
    const texts: string[] = [];
    const responses: Promise<unknown>[] = [];
    while (node.status().readysInFlight < readys) {
      const text = `c${texts.length}`;
      texts.push(text);
      responses.push(codeOf(node.propose(bytesOf(text), { deadlineMs: 60_000 })));
      await group.clock.advance(1);
    }
    await group.clock.advance(ELECTION_MS - TICK_MS);
    const next = group.leader();
    if (next === undefined || next.id === id) throw new Error("no other node became leader");
    expect(node.leaderId).toBe(next.id);
    expect(await group.propose(next.id, "more")).toMatch(/^more@/);
    // The callers do not wait for the disk.
    expect(new Set(await Promise.all(responses))).toEqual(new Set(["outcomeUnknown"]));
    release();
    await group.clock.advance(ELECTION_MS);
    expect(machine.commands).toEqual([...texts, "more"]);
    await group.stop();
  },
);

test.each([
  { voters: 3, leaving: 0, lost: 1 },
  { voters: 4, leaving: 0, lost: 1 },
  { voters: 5, leaving: 2, lost: 2 },
])("a leader whose disk hangs keeps leading if the others lack a quorum: %o", async (given) => {
  const ids = Array.from({ length: given.voters }, (_, at) => BigInt(at + 1));
  const group = await Group.led(ids);
  const { id, node, log } = await group.elect();
  const others = ids.filter((other) => other !== id);
  if (given.leaving > 0) {
    // An election needs both halves of a joint configuration.
    const removal = others
      .slice(0, given.leaving)
      .map((other) => `r${other}`)
      .join(" ");
    const joint = change(removal, ConfChangeTransition.Explicit);
    await group.settled(node.proposeConfChange(toBinary(ConfChangeV2Schema, joint)));
    expect(node.membership.votersOutgoing).toHaveLength(given.voters);
  }
  for (const other of others.slice(0, given.lost)) group.crash(other);
  await group.clock.advance(ELECTION_MS);
  const { term } = node;
  const release = holdDisk({ log });
  const response = node.propose(bytesOf("a"), { deadlineMs: 60_000 });
  await group.clock.advance(3 * ELECTION_MS);
  expect([node.isLeader, node.term]).toEqual([true, term]);
  release();
  await group.settled(response);
  await group.stop();
});

test("a hanging state machine is reported while it hangs and when it recovers", async () => {
  const { group, node, machine, warningsAbout } = await alone();
  const open = holdMachine({ machine });
  const response = node.propose(bytesOf("a"), { deadlineMs: 60_000 });
  await group.clock.advance(5 * TICK_MS);
  expect(warningsAbout("slow state machine")).toEqual([
    "slow state machine: a call of apply is still running",
  ]);
  open();
  await group.settled(response);
  expect(warningsAbout("slow state machine").slice(1)).toEqual([
    "slow state machine: a call of apply has ended",
  ]);
  expect(node.metrics.counters.slowApplies).toBe(1);
  await group.stop();
});

test("fast operations are not reported", async () => {
  const { group, node, warningsAbout } = await alone();
  for (let n = 0; n < 10; n += 1) await group.propose(1n, `c${n}`);
  await group.clock.advance(20 * TICK_MS);
  expect(warningsAbout("slow")).toEqual([]);
  expect([node.metrics.counters.slowAppends, node.metrics.counters.slowApplies]).toEqual([0, 0]);
  expect(node.metrics.appendDuration.count).toBeGreaterThanOrEqual(10);
  await group.stop();
});

/** Starts a node whose state machine blocks the event loop for `commandMs` per command and `callMs` per call. */
async function computing(commandMs: number, callMs = 0) {
  const { group, node, machine } = await alone();
  const apply = machine.apply.bind(machine);
  machine.apply = (commands, appliedIndex) => {
    group.clock.jump(callMs + commands.length * commandMs);
    return apply(commands, appliedIndex);
  };
  machine.batches.length = 0;
  const propose = (count: number, deadlineMs = 600_000) =>
    Array.from({ length: count }, (_, n) => node.propose(bytesOf(`c${n}`), { deadlineMs }));
  return { group, node, machine, propose };
}

test("a CPU-bound state machine gets one command at a time, and a fast one many", async () => {
  const slow = await computing(50);
  await slow.group.settled(Promise.all(slow.propose(40)));
  expect(slow.machine.batches).toEqual([16, ...Array.from({ length: 24 }, () => 1)]);
  await slow.group.stop();
  const quick = await computing(0);
  await quick.group.settled(Promise.all(quick.propose(1_000)));
  expect(quick.machine.batches.length).toBeLessThan(10);
  await quick.group.stop();
});

test("a high cost per apply call does not cause a burst to be refused", async () => {
  const { group, propose } = await computing(0, 5);
  for (let nth = 0; nth < 20; nth += 1) await group.settled(Promise.all(propose(1)));
  const burst = Promise.all(propose(1_000, 1_000));
  await group.settled(burst);
  expect(await burst).toHaveLength(1_000);
  await group.stop();
});
