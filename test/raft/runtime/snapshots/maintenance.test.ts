// Tests manual snapshots and compactions while the disk is slow or failing, or the node is stopping.

import { expect, test, vi } from "vitest";
import { gate } from "../../../support/gate.js";
import { errorOf, Group, type Station, TICK_MS } from "../../../support/node-harness.js";
import { holdDisk, resultOf } from "../support.js";

/** One voter with some commands in its log. */
async function writtenTo() {
  const group = await Group.led([1n]);
  for (const text of ["a", "b", "c", "d"]) await group.propose(1n, text);
  const run = <T>(work: Promise<T>): Promise<T> => resultOf(group, work);
  return { group, run, ...group.at(1n) };
}

test("compacts up to the given index, never backwards or past the applied index", async () => {
  const { group, run, node } = await writtenTo();
  const { applied } = node;
  const cuts = [
    [applied - 3n, applied - 2n],
    [applied - 4n, applied - 2n],
    [applied - 2n, applied - 1n],
    [applied + 5n, applied + 1n],
  ];
  for (const [upTo, firstIndex] of cuts) {
    expect(await run(node.compact({ upTo })), `up to ${upTo}`).toMatchObject({ firstIndex, fileBytes: 0 });
  }
  expect(node.metrics.counters.compactions).toBe(3);
  await group.stop();
});

test("files are compacted only on request", async () => {
  const { group, run, node, log, machine } = await writtenTo();
  await run(node.compact({ file: true }));
  const compacted: string[] = [];
  Object.assign(log, { compactFile: async () => compacted.push("log") > 0 });
  Object.assign(machine, { compactFile: async () => void compacted.push("state") });
  expect((await run(node.compact())).fileKept).toBe(false);
  expect(compacted).toEqual([]);
  await run(node.compact({ file: true }));
  expect(compacted).toEqual(["log", "state"]);
  await group.stop();
});

test("a snapshot is kept while the log continues from it", async () => {
  const { group, run, node, snapshots } = await writtenTo();
  const created: unknown[] = [];
  node.on("snapshot", (event) => created.push({ ...event }));
  const { applied: index, term } = node;
  await run(node.takeSnapshot());
  expect(created).toMatchObject([{ kind: "created", index, term }]);
  await group.propose(1n, "e");
  await run(node.compact({ upTo: index }));
  expect(snapshots.latest()?.metadata?.index).toBe(index);
  await run(node.compact());
  expect(snapshots.latest()).toBeUndefined();
  await group.stop();
});

/** Removes the next `count` snapshots right after they are created, as if the log had just been compacted past them. */
function outdate({ snapshots }: Pick<Station, "snapshots">, count: number): void {
  const create = snapshots.create.bind(snapshots);
  let left = count;
  snapshots.create = async (...parts) => {
    const snapshot = await create(...parts);
    left -= 1;
    if (left >= 0) await snapshots.removeBefore(1_000n);
    return snapshot;
  };
}

test("a snapshot removed before it is opened is recreated a limited number of times", async () => {
  const { group, run, node, snapshots } = await writtenTo();
  outdate({ snapshots }, 1);
  const { snapshot, body } = await run(node.internals.openSnapshot({ take: true }));
  expect([snapshot, body.sizeBytes > 0]).toEqual([snapshots.latest(), true]);
  await body.close();
  outdate({ snapshots }, 100);
  expect((await errorOf(run(node.internals.openSnapshot({ take: true })))).code).toBe("readDropped");
  await group.stop();
});

test("openSnapshot() rejects with the error of a snapshot that cannot be opened", async () => {
  const { group, run, node, snapshots } = await writtenTo();
  snapshots.openRead = () => Promise.reject(new Error("too many open files"));
  await expect(run(node.internals.openSnapshot())).rejects.toThrow("too many open files");
  expect(node.metrics.counters.snapshotsCreated).toBe(1);
  await group.stop();
});

test("a disk error during compaction fails the node", async () => {
  const { group, run, node, log } = await writtenTo();
  log.fail(new Error("the disk is gone"));
  expect((await errorOf(run(node.compact()))).message).toMatch(/the disk is gone/);
  expect(node.status().state).toBe("failed");
  await group.stop();
});

test("stop() waits for a snapshot that is being written, and starts no other", async () => {
  const { group, node, log, machine, snapshots } = await writtenTo();
  const { open, opened } = gate();
  snapshots.gate = opened;
  const first = errorOf(node.takeSnapshot());
  await group.clock.settle();
  const second = errorOf(node.takeSnapshot());
  const stopped = node.stop();
  await group.clock.advance(TICK_MS);
  expect([(await first).code, (await second).code]).toEqual(["nodeStopped", "nodeStopped"]);
  expect({ log: log.closed, state: machine.closed }).toEqual({ log: false, state: false });
  open();
  await group.settled(stopped);
  expect({ log: log.closed, state: machine.closed }).toEqual({ log: true, state: true });
  expect(node.metrics.counters).toMatchObject({ snapshotsCreated: 1, snapshotFailures: 0 });
  await group.stop();
});

test("stop() waits for a log compaction in progress", async () => {
  const { group, node, log } = await writtenTo();
  log.held = true;
  const compacted = errorOf(node.compact());
  await group.clock.settle();
  const stopped = node.stop();
  await group.clock.advance(TICK_MS);
  expect([(await compacted).code, log.closed]).toEqual(["nodeStopped", false]);
  log.release();
  await group.settled(stopped);
  expect(log.closed).toBe(true);
  await group.stop();
});

test("a compaction does not touch the state after the node has stopped", async () => {
  const { group, node, log, machine } = await writtenTo();
  let finish = () => {};
  const compacting = new Promise<boolean>((resolve) => {
    finish = () => resolve(false);
  });
  const compactFile = vi.fn(async () => {});
  Object.assign(log, { compactFile: () => compacting });
  Object.assign(machine, { compactFile });
  const compacted = errorOf(node.compact({ file: true }));
  await group.clock.settle();
  await group.stop();
  finish();
  await group.clock.settle();
  expect((await compacted).code).toBe("nodeStopped");
  expect(compactFile).not.toHaveBeenCalled();
});

test("failing to compact the state's files on a full disk only logs a warning", async () => {
  const { group, node, log, machine, warnings } = await writtenTo();
  Object.assign(machine, { compactFile: () => Promise.reject(new Error("no space for a copy")) });
  log.space.found("full");
  await group.clock.settle();
  expect(node.status().state).toBe("running");
  expect(warnings).toContain("the files of the state machine could not be compacted");
  await group.stop();
});

test("a compaction returns the new sizes of the log's file", async () => {
  const { group, run, node, log } = await writtenTo();
  let sizes = { fileBytes: 900, freeBytes: 800 };
  const compactFile = async () => {
    sizes = { fileBytes: 120, freeBytes: 20 };
    return true;
  };
  Object.assign(log, { compactFile, stats: () => sizes });
  const firstIndex = node.applied + 1n;
  expect(await run(node.compact({ file: true }))).toEqual({
    firstIndex,
    fileBytes: 120,
    freeBytes: 20,
    fileKept: false,
  });
  await group.stop();
});

test("a stop during compaction skips compacting the log's file", async () => {
  const { group, node, log } = await writtenTo();
  const compactFile = vi.fn(async () => true);
  const release = holdDisk({ log: Object.assign(log, { compactFile }) });
  const compacted = errorOf(node.compact({ file: true }));
  const stopped = node.stop();
  await group.clock.settle();
  release();
  await group.settled(stopped);
  expect((await compacted).code).toBe("nodeStopped");
  expect(compactFile).not.toHaveBeenCalled();
});

test("a snapshot replaced while it is opened is not recreated: the newer one opens", async () => {
  const { group, run, node, snapshots } = await writtenTo();
  await run(node.takeSnapshot());
  await group.propose(1n, "e");
  vi.spyOn(snapshots, "openRead").mockImplementationOnce(async () => {
    await node.takeSnapshot();
    throw new Error("it was replaced");
  });
  const { snapshot, body } = await run(node.internals.openSnapshot());
  await body.close();
  expect([snapshot.metadata?.index, node.metrics.counters.snapshotsCreated]).toEqual([node.applied, 2]);
  await group.stop();
});

test("a state without durable data can still be snapshotted", async () => {
  const { group, run, node, machine } = await writtenTo();
  vi.spyOn(machine, "durableIndex", "get").mockReturnValue(0n);
  expect((await run(node.takeSnapshot())).metadata?.index).toBe(node.applied);
  await group.stop();
});
