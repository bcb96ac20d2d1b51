// Tests when the log is compacted. With `snapshots: "always"`, it is compacted only up to a snapshot on disk, so that a lost
// state can be rebuilt, and at a bounded cost. Uses real nodes on in-memory ports.

import { expect, test, vi } from "vitest";
import { gate } from "../../../support/gate.js";
import {
  addressOf,
  ELECTION_MS,
  errorOf,
  Group,
  type Station,
  type TestOptions,
} from "../../../support/node-harness.js";
import { NotebookMachine } from "../../../support/node-machine.js";
import { resultOf } from "../support.js";

const ALWAYS: TestOptions = { compaction: { afterEntries: 8, keepEntries: 2, snapshots: "always" } };

async function proposeMany(group: Group, count: number): Promise<void> {
  for (let n = 0; n < count; n += 1) await group.propose(1n, `c${n}`);
}

const ON_DEMAND: TestOptions = { compaction: { afterEntries: 4, keepEntries: 2 } };

const firstIndexOf = ({ node }: Station) => node.status().firstIndex;
const snapshotsOf = ({ node }: Station) => node.metrics.counters.snapshotsCreated;

test("the log is compacted only up to a snapshot, which is created for that purpose", async () => {
  const group = await Group.led([1n], ALWAYS);
  const only = group.at(1n);
  const { open, opened } = gate();
  only.snapshots.gate = opened;
  await proposeMany(group, 30);
  expect(firstIndexOf(only)).toBe(2n);
  open();
  await group.clock.settle();
  await proposeMany(group, 30);
  const { snapshotIndex, firstIndex } = only.node.status();
  expect(firstIndex).toBeGreaterThan(40n);
  expect(snapshotIndex - firstIndex).toBeGreaterThanOrEqual(1n);
  // At most one snapshot for every six entries.
  expect(snapshotsOf(only)).toBeLessThanOrEqual(10);
  await group.stop();
});

test.each([
  { missed: 15, snapshots: 0 },
  { missed: 30, snapshots: 1 },
])(
  "with maxLagEntries 20, a follower that missed $missed entries needs $snapshots snapshots",
  async (given) => {
    const group = await Group.led([1n, 2n, 3n], {
      compaction: { ...ON_DEMAND.compaction, maxLagEntries: 20 },
    });
    await proposeMany(group, 1);
    const crashed = group.crash(3n);
    await proposeMany(group, given.missed);
    const { machine } = await group.restart(crashed);
    await group.clock.advance(ELECTION_MS);
    await proposeMany(group, 2);
    const leader = group.at(1n);
    expect(machine.commands).toEqual(leader.machine.commands);
    expect(snapshotsOf(leader)).toBe(given.snapshots);
    expect(firstIndexOf(leader)).toBeGreaterThan(given.missed - 4);
    await group.stop();
  },
);

test("a node that lost its state rebuilds it from its snapshot and its log", async () => {
  for (const lost of ["always", "onDemand"] as const) {
    const group = await Group.led([1n], { compaction: { ...ALWAYS.compaction, snapshots: lost } });
    await proposeMany(group, 40);
    expect(firstIndexOf(group.at(1n))).toBeGreaterThan(2n);
    const crashed = group.crash(1n);
    const restart = group.restart({ ...crashed, machine: new NotebookMachine() });
    if (lost === "onDemand") {
      await expect(restart).rejects.toThrow("the entries in between are lost");
      continue;
    }
    const { machine, node } = await restart;
    await group.elect();
    await group.propose(1n, "after");
    expect(machine.commands).toEqual([...Array.from({ length: 40 }, (_, n) => `c${n}`), "after"]);
    expect(node.status().state).toBe("running");
    await group.stop();
  }
});

test("the log of a state machine without a disk is compacted too", async () => {
  const group = await Group.led([1n], ALWAYS);
  const only = group.at(1n);
  only.machine.lazy = true;
  await proposeMany(group, 40);
  expect(only.machine.durableIndex).toBeLessThan(5n);
  expect(firstIndexOf(only)).toBeGreaterThan(20n);
  const { machine } = await group.restart(group.crash(1n));
  await group.elect();
  await group.clock.advance(300);
  expect(machine.commands).toHaveLength(40);
  await group.stop();
});

test("an in-memory state machine gets snapshots without any option", async () => {
  const group = await Group.of([1n]);
  const crashed = group.crash(1n);
  Object.assign(crashed.machine, { inMemory: true, lazy: true, afterCrash: () => crashed.machine });
  const only = await group.restart(crashed, ON_DEMAND);
  await group.elect();
  await proposeMany(group, 10);
  expect(firstIndexOf(only)).toBeGreaterThan(5n);
  await group.stop();
});

test("creating snapshots takes at most a tenth of the time", async () => {
  const group = await Group.led([1n], ALWAYS);
  const only = group.at(1n);
  const { machine } = only;
  const snapshot = machine.snapshot.bind(machine);
  machine.snapshot = async () => {
    group.clock.jump(1_000);
    return snapshot();
  };
  await proposeMany(group, 40);
  expect(snapshotsOf(only)).toBe(1);
  await group.clock.advance(8_900);
  await proposeMany(group, 20);
  expect(snapshotsOf(only)).toBe(1);
  await group.clock.advance(200);
  await proposeMany(group, 20);
  expect(snapshotsOf(only)).toBe(2);
  await group.stop();
});

test.each([
  ["a tenth of the time", 10_000, 90_000],
  ["more, if a peer would otherwise wait over five minutes", 100_000, 300_000],
])("retrying failed snapshots takes %s", async (_, workMs, restMs) => {
  const group = await Group.led([1n], ON_DEMAND);
  await proposeMany(group, 10);
  const only = group.at(1n);
  only.snapshots.create = () => {
    group.clock.jump(workMs);
    return Promise.reject(new Error("no space"));
  };
  await group.add(2n);
  await group.settled(only.node.addLearner(2n, addressOf(2n)));
  const failures = () => only.node.metrics.counters.snapshotFailures;
  await group.clock.advance(4 * ELECTION_MS);
  expect(failures()).toBe(1);
  group.clock.jump(restMs - 10 * ELECTION_MS);
  await group.clock.advance(4 * ELECTION_MS);
  expect(failures()).toBe(1);
  await group.clock.advance(10 * ELECTION_MS);
  expect(failures()).toBe(2);
  await group.stop();
});

test("a failed takeSnapshot() rejects, and the next call tries again", async () => {
  const group = await Group.led([1n]);
  const { node, snapshots } = group.at(1n);
  const create = snapshots.create.bind(snapshots);
  for (const times of [1, 2]) {
    await proposeMany(group, times);
    const why = new Error("no space");
    snapshots.create = () => Promise.reject(why);
    const failed = expect(node.takeSnapshot()).rejects.toBe(why);
    await group.clock.settle();
    await failed;
    expect(node.metrics.counters.snapshotFailures).toBe(times);
    snapshots.create = create;
    expect((await resultOf(group, node.takeSnapshot())).metadata?.index).toBe(node.applied);
  }
  await group.stop();
});

test("a snapshot older than the log is removed, at the latest on restart", async () => {
  const group = await Group.led([1n], ON_DEMAND);
  const only = group.at(1n);
  await only.node.takeSnapshot();
  expect(only.node.status().snapshotIndex).toBeGreaterThan(0n);
  // Earlier versions left such snapshots behind.
  const removeBefore = only.snapshots.removeBefore.bind(only.snapshots);
  only.snapshots.removeBefore = async () => {};
  await proposeMany(group, 20);
  expect(only.node.status().snapshotIndex).toBeGreaterThan(0n);
  only.snapshots.removeBefore = removeBefore;
  const back = await group.restart(group.crash(1n), ON_DEMAND);
  expect(back.node.status().snapshotIndex).toBe(0n);
  await group.elect();
  await back.node.takeSnapshot();
  await proposeMany(group, 20);
  expect(back.node.status().snapshotIndex).toBe(0n);
  await group.stop();
});

test("openSnapshot() returns the newest snapshot, or takes a new one", async () => {
  const group = await Group.led([1n]);
  const { node } = group.at(1n);
  const openedAt = async (options = {}) => {
    const opened = node.internals.openSnapshot(options);
    await group.settled(opened);
    const { snapshot, body } = await opened;
    await body.close();
    return snapshot.metadata?.index;
  };
  await proposeMany(group, 2);
  const first = node.applied;
  expect(await openedAt()).toBe(first);
  await proposeMany(group, 2);
  expect(await openedAt()).toBe(first);
  expect(await openedAt({ take: true })).toBe(node.applied);
  await group.stop();
});

test("the state's files are compacted even if the log's file is kept", async () => {
  const group = await Group.led([1n]);
  const { node, machine, log } = group.at(1n);
  const compactFile = vi.fn(async () => {});
  Object.assign(machine, { compactFile });
  Object.assign(log, { compactFile: async () => false });
  const compacted = node.compact({ file: true });
  await group.settled(compacted);
  expect(await compacted).toMatchObject({ fileKept: true });
  expect(compactFile).toHaveBeenCalledOnce();
  await group.stop();
});

test("failing to compact the state's files is an error only when space is low", async () => {
  const group = await Group.led([1n]);
  const { node, machine, log, warnings } = group.at(1n);
  const compactFile = () => Promise.reject(new Error("no space for a copy"));
  Object.assign(machine, { compactFile });
  const compacted = node.compact({ file: true });
  await group.settled(compacted);
  expect(await compacted).toMatchObject({ fileKept: false });
  expect(warnings).toEqual(["the files of the state machine could not be compacted"]);
  for (const state of ["full", "exhausted"] as const) {
    log.space.found(state);
    const refused = expect(node.compact({ file: true })).rejects.toThrow("no space for a copy");
    await group.clock.settle();
    await refused;
  }
  await group.stop();
});

test("an invalid compaction.snapshots is rejected by name", async () => {
  const compaction = JSON.parse('{ "snapshots": "sometimes" }');
  const error = await errorOf(Group.of([1n], { compaction }));
  expect([error.code, error.message]).toEqual([
    "invalidArgument",
    'compaction.snapshots must be "onDemand" or "always", got "sometimes"',
  ]);
});

test("an idle node compacts its log once the state machine has flushed", async () => {
  const group = await Group.led([1n], ON_DEMAND);
  const only = group.at(1n);
  only.machine.lazy = true;
  await proposeMany(group, 40);
  await group.clock.advance(5_000);
  expect(firstIndexOf(only)).toBeLessThan(5n);
  only.machine.sync();
  await group.clock.advance(1_000);
  expect(firstIndexOf(only)).toBeGreaterThan(20n);
  await group.stop();
});
