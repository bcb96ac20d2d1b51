// Tests the options of a node as a program in JavaScript may pass them.

import { expect, test } from "vitest";
import { newConfState } from "../../../src/raft/core/messages.js";
import { bootstrapIdOf } from "../../../src/raft/runtime/bootstrap/bootstrap-id.js";
import type { RaftNodeOptions } from "../../../src/raft/runtime/options.js";
import { RaftNode } from "../../../src/raft/runtime/raft-node.js";
import { MemorySnapshots } from "../../../src/testing/memory-snapshots.js";
import { bootstrapMembership, ELECTION_MS, errorOf, Group, TICK_MS } from "../../support/node-harness.js";
import { MemoryLog } from "../../support/node-log.js";
import { NotebookMachine } from "../../support/node-machine.js";

const IDS = [1n, 2n, 3n];

test.each<[string, object]>([
  ['got "5"', { compaction: { keepEntries: "5" } }],
  ["got 5n", { compaction: { keepEntries: 5n } }],
  ["got an instance of Buffer", { compaction: { snapshots: Buffer.from("always") } }],
  ["got type String", { raft: { electionTick: "10" } }],
  ['got "1"', { id: "1" }],
  ["got 1.5", { id: 1.5 }],
])("an option of the wrong type is shown as such: %s", async (message, options) => {
  expect((await errorOf(Group.of([1n], options))).message).toContain(message);
});

test("numbers work as the id of a node and of a preferred leader", async () => {
  const options: object = { fastFirstElection: true, preferredLeader: () => 2 };
  const group = await Group.of([], options);
  const record = bootstrapMembership(IDS);
  record.bootstrapId = bootstrapIdOf(newConfState({ voters: IDS }));
  for (const id of IDS) await group.add(id, record, { id: Number(id) } as object);
  await group.clock.advance(2 * TICK_MS);
  const leader = group.node(2n);
  expect([leader.id, leader.isLeader]).toEqual([2n, true]);
  const read = group.node(1n).readIndex();
  await group.settled(read);
  expect(await read).toBe(leader.commit);
  await group.stop();
});

test("a node calls the function `transport` as a method of its options", async () => {
  const { clock, network } = await Group.of([]);
  const snapshots = new MemorySnapshots();
  const callers: unknown[] = [];
  const options: RaftNodeOptions = {
    id: 1n,
    clusterId: "test",
    clock,
    log: MemoryLog.bootstrap(clock, bootstrapMembership(IDS)),
    snapshots,
    stateMachine: new NotebookMachine(),
    transport(inbox) {
      callers.push(this);
      return network.connect(snapshots, () => {})(inbox);
    },
  };
  const stopped = (await RaftNode.start(options)).stop();
  await clock.advance(ELECTION_MS);
  await stopped;
  expect(callers[0]).toBe(options);
});
