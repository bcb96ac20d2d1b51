// When snapshots are made and offered, and how far the log is compacted: by themselves, on a log, a store and a state machine in memory.
// The test says what is applied, and where the peers are.

import { describe, expect, test, vi } from "vitest";
import { StorageError } from "../../../src/core/errors.js";
import { newHardState, newNormalEntry } from "../../../src/core/messages.js";
import type { ProgressStatus } from "../../../src/core/status.js";
import { fromRecord } from "../../../src/node/membership/membership.js";
import { NodeMetrics } from "../../../src/node/metrics.js";
import { type CompactionOptions, Snapshotting } from "../../../src/node/snapshots/snapshotting.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { MemorySnapshots } from "../../../src/testing/memory-snapshots.js";
import { bootstrapMembership } from "../../support/node-harness.js";
import { MemoryLog } from "../../support/node-log.js";
import { NotebookMachine } from "../../support/node-machine.js";
import { progressOf } from "../../support/progress.js";
import { gateOf, holdDisk, loggerInto } from "../support.js";

const LAST_INDEX = 200;
const PEER = 2n;

/** The log holds entries 2 to 200, of which those from 100 on are of term 3. It is compacted beyond 20 entries, down to 4. */
function sceneOf(compaction: Partial<CompactionOptions> = {}, snapshots = new MemorySnapshots()) {
  const clock = new ManualClock();
  const metrics = new NodeMetrics();
  const log = MemoryLog.bootstrap(clock, bootstrapMembership([1n, PEER]));
  const entries = Array.from({ length: LAST_INDEX - 1 }, (_, at) =>
    newNormalEntry(at + 2 < 100 ? 2n : 3n, BigInt(at + 2)),
  );
  const hardState = newHardState(3n, 0n, BigInt(LAST_INDEX));
  void log.append({ snapshot: undefined, entries, hardState, mustSync: true });
  const machine = new NotebookMachine();
  const group = { membership: fromRecord(log.membership), peers: [] as ProgressStatus[] };
  const fail = vi.fn();
  const lines: unknown[] = [];
  const snapshotting = new Snapshotting(
    { clock, metrics, fail, logger: loggerInto(lines) },
    {
      log,
      snapshots,
      stateMachine: machine,
      applied: 1n,
      applier: { between: (run) => void run() },
      membership: () => group.membership,
      progress: () => group.peers,
      isActive: () => true,
      compaction: { afterEntries: 20, keepEntries: 4, snapshots: "onDemand", ...compaction },
      created: () => {},
    },
  );
  /** Returns the first index of the log afterwards. */
  const applyTo = async (index: bigint) => {
    await machine.apply([], index);
    snapshotting.progressed(index);
    await clock.settle();
    return log.storage.firstIndex();
  };
  /** Returns the index of the snapshot that the peer is offered; undefined: none. */
  const offered = async (requestIndex = 0n) => {
    try {
      return snapshotting.provide(requestIndex, PEER).metadata?.index;
    } catch (error) {
      if (!(error instanceof StorageError)) throw error;
      await clock.settle();
      return undefined;
    }
  };
  const { counters } = metrics;
  return { snapshotting, clock, counters, fail, lines, log, snapshots, machine, group, applyTo, offered };
}

/** Snapshots are not finished until the returned function is called. */
function holdSnapshots(snapshots: MemorySnapshots): () => void {
  const [open, gate] = gateOf();
  snapshots.gate = gate;
  return open;
}

describe("a snapshot for a peer", () => {
  test("is made when as much is applied as anybody has asked for, and only once", async () => {
    const { counters, snapshots, applyTo, offered } = sceneOf();
    await applyTo(5n);
    for (const requestIndex of [9n, 7n]) expect(await offered(requestIndex)).toBeUndefined();
    await applyTo(8n);
    expect(snapshots.latest()).toBeUndefined();
    await applyTo(9n);
    await applyTo(10n);
    expect([await offered(9n), counters.snapshotsCreated]).toEqual([9n, 1]);
  });

  test("is not made again because the peer has to wait for its next offer, or asked while it was made", async () => {
    const { counters, snapshots, applyTo, offered } = sceneOf();
    await applyTo(5n);
    const finish = holdSnapshots(snapshots);
    await offered();
    await offered();
    finish();
    await applyTo(6n);
    await applyTo(7n);
    expect([await offered(), await offered(), counters.snapshotsCreated]).toEqual([5n, undefined, 1]);
  });

  test("is made anew when the one that there is ends before what the peer asks for", async () => {
    const { snapshotting, applyTo, offered } = sceneOf();
    await applyTo(5n);
    await snapshotting.take();
    await applyTo(6n);
    expect([await offered(6n), await offered(6n)]).toEqual([undefined, 6n]);
  });

  test("that fails at once is not tried again for a second, and ends no node", async () => {
    const { clock, counters, fail, snapshots, applyTo, offered } = sceneOf();
    await applyTo(5n);
    snapshots.create = () => Promise.reject(new Error("no room"));
    const failures: number[] = [];
    for (const afterMs of [0, 999, 1]) {
      clock.jump(afterMs);
      await offered();
      failures.push(counters.snapshotFailures);
    }
    expect(failures).toEqual([1, 1, 2]);
    expect(fail).not.toHaveBeenCalled();
  });

  test("does not wait for the pause after one that no peer asked for", async () => {
    const { snapshotting, clock, applyTo, offered } = sceneOf();
    await applyTo(5n);
    const taken = snapshotting.take();
    await Promise.resolve();
    clock.jump(1_000);
    await taken;
    await applyTo(6n);
    expect([await offered(6n), await offered(6n)]).toEqual([undefined, 6n]);
  });

  test("that was made since the start is offered also after the membership has changed: the log tells of that", async () => {
    const before = sceneOf();
    await before.applyTo(5n);
    await before.snapshotting.take();
    const { snapshotting, group, applyTo, offered } = sceneOf({}, before.snapshots);
    await applyTo(6n);
    await snapshotting.take();
    group.membership = fromRecord({ ...bootstrapMembership([1n, PEER, 3n]), index: 7n });
    expect(await offered()).toBe(6n);
  });

  test("stays although the log is compacted beyond it just when it is finished", async () => {
    const { snapshotting, clock, snapshots, applyTo, offered } = sceneOf();
    await applyTo(5n);
    const [finish, finished] = gateOf();
    const create = snapshots.create.bind(snapshots);
    snapshots.create = async (...parts) => (await Promise.all([create(...parts), finished]))[0];
    await offered();
    await applyTo(9n);
    await Promise.all([snapshotting.compact(undefined), clock.settle()]);
    expect(snapshots.latest()?.metadata?.index).toBe(5n);
    finish();
  });
});

test("a snapshot has the index and the term of the state's last entry, and the members of that moment", async () => {
  const { snapshotting, machine } = sceneOf();
  // As after a restart, where the core knows of less.
  await machine.apply([], 99n);
  const { metadata } = await snapshotting.take();
  expect(metadata).toMatchObject({ index: 99n, term: 2n, confState: { voters: [1n, PEER] } });
});

test("those who ask for a snapshot before it is begun get the same one", async () => {
  const { snapshotting, counters, applyTo } = sceneOf();
  await applyTo(5n);
  await Promise.all([snapshotting.take(), snapshotting.take(), snapshotting.take()]);
  expect(counters.snapshotsCreated).toBe(1);
});

test("the state is let go of after a snapshot that could not be written", async () => {
  const { snapshotting, snapshots, machine, applyTo } = sceneOf();
  await applyTo(5n);
  snapshots.create = () => Promise.reject(new Error("no room"));
  await expect(snapshotting.take()).rejects.toThrow("no room");
  expect(machine.pinned.size).toBe(0);
});

describe("the log", () => {
  test("is compacted as soon as it is longer than it may be, down to its tail", async () => {
    const { applyTo } = sceneOf();
    expect([await applyTo(22n), await applyTo(23n), await applyTo(40n), await applyTo(41n)]).toEqual([
      ...[2n, 20n, 20n, 38n],
    ]);
  });

  test("is compacted once at a time, also by hand", async () => {
    const { snapshotting, clock, log, applyTo } = sceneOf();
    await clock.settle();
    const release = holdDisk({ log });
    await applyTo(30n);
    await applyTo(60n);
    const byHand = [snapshotting.compact(50n), snapshotting.compact(55n)];
    for (const waiting of ["compact=26", "compact=50", "compact=55"]) {
      await clock.settle();
      expect(log.waiting).toEqual([waiting]);
      log.release();
    }
    release();
    await Promise.all(byHand);
  });

  test("is compacted as soon as the snapshot is there that it has waited for", async () => {
    const { applyTo } = sceneOf({ snapshots: "always" });
    expect(await applyTo(30n)).toBe(27n);
  });

  test("that grows while its snapshot is written gets no second one for that", async () => {
    const { counters, snapshots, applyTo } = sceneOf({ snapshots: "always" });
    const finish = holdSnapshots(snapshots);
    for (const index of [30n, 31n]) await applyTo(index);
    finish();
    for (const index of [32n, 33n]) await applyTo(index);
    expect(counters.snapshotsCreated).toBe(1);
  });

  test("is not compacted by hand beyond the newest snapshot, where snapshots are always made", async () => {
    const { snapshotting, clock, log, applyTo } = sceneOf({ snapshots: "always" });
    await applyTo(5n);
    await snapshotting.take();
    await applyTo(9n);
    await Promise.all([snapshotting.compact(undefined), clock.settle()]);
    expect(log.storage.firstIndex()).toBe(6n);
  });

  test("gets no snapshot that nobody has asked for, however far the state's disk is behind", async () => {
    const { counters, machine, applyTo } = sceneOf();
    machine.lazy = true;
    expect([await applyTo(50n), counters.snapshotsCreated]).toEqual([2n, 0]);
  });

  test.each([
    { state: "ok", size: { isLogLarge: true }, firstIndex: 11n },
    { state: "ok", size: { isLogLarge: true, isLogNearLimit: true }, firstIndex: 49n },
    { state: "full", size: {}, firstIndex: 49n },
    { state: "exhausted", size: {}, firstIndex: 49n },
  ] as const)("is kept for a peer that gets a snapshot unless writes depend on it: %o", async (given) => {
    const { snapshotting, group, applyTo } = sceneOf();
    group.peers = [progressOf({ id: PEER, state: "Snapshot", pendingSnapshot: 10n })];
    await applyTo(40n);
    snapshotting.spaceChecked(given.state, given.size);
    await applyTo(45n);
    expect(await applyTo(50n)).toBe(given.firstIndex);
  });

  test("is kept for a peer up to the limit of the new name, where the old one is given too", async () => {
    const { group, applyTo } = sceneOf({ maxRetainedEntries: 10, maxHeldEntries: 99 });
    group.peers = [progressOf({ id: PEER, state: "Snapshot", pendingSnapshot: 10n })];
    expect(await applyTo(40n)).toBe(31n);
  });

  test("that is shorter than its usual tail loses half of what it has when space is short", async () => {
    const { snapshotting, log, applyTo } = sceneOf({ afterEntries: 1_000, keepEntries: 100 });
    await applyTo(11n);
    snapshotting.spaceChecked("full");
    expect(log.storage.firstIndex()).toBe(7n);
  });

  test("that began behind what was applied when space ran short is never cut beyond what is applied", async () => {
    const { snapshotting, log, applyTo } = sceneOf();
    void log.compact(50n);
    snapshotting.spaceChecked("full");
    expect(await applyTo(60n)).toBe(61n);
  });

  test("is not cut beyond what the core knows to be applied, although the state is further", async () => {
    const { snapshotting, log, machine } = sceneOf();
    await machine.apply([], 90n);
    snapshotting.progressed(30n);
    expect(log.storage.firstIndex()).toBe(27n);
  });

  test("whose outdated snapshots cannot be removed ends the node", async () => {
    const { snapshots, fail, applyTo } = sceneOf();
    const error = new Error("the disk is gone");
    snapshots.removeBefore = () => Promise.reject(error);
    await applyTo(30n);
    expect(fail).toHaveBeenCalledExactlyOnceWith(error);
  });

  test("is kept for peers again when there is room", async () => {
    const { snapshotting, group, applyTo } = sceneOf();
    snapshotting.spaceChecked("full", { isLogLarge: true, isLogNearLimit: true });
    snapshotting.spaceChecked("ok");
    group.peers = [progressOf({ id: PEER, state: "Snapshot", pendingSnapshot: 10n })];
    expect(await applyTo(40n)).toBe(11n);
  });

  test("keeps its tail also for a peer that needs less", async () => {
    const { group, applyTo } = sceneOf();
    group.peers = [progressOf({ id: PEER, state: "Snapshot", pendingSnapshot: 39n })];
    expect(await applyTo(40n)).toBe(37n);
  });

  test("that a peer holds is looked at again after an eighth of the usual entries", async () => {
    const { group, applyTo } = sceneOf();
    group.peers = [progressOf({ id: PEER, state: "Snapshot", pendingSnapshot: 10n })];
    await applyTo(40n);
    group.peers = [];
    expect([await applyTo(41n), await applyTo(42n)]).toEqual([11n, 39n]);
  });

  test("is not kept for a peer behind a snapshot that could not be made", async () => {
    const { snapshots, group, applyTo, offered } = sceneOf();
    await applyTo(30n);
    group.peers = [progressOf({ id: PEER, state: "Probe", matched: 5n })];
    snapshots.create = () => Promise.reject(new Error("no room"));
    await offered();
    expect(await applyTo(60n)).toBe(57n);
  });
});

test("after a halt no snapshot is made, and the log is not compacted", async () => {
  const { snapshotting, counters, machine, applyTo, offered } = sceneOf();
  const pin = vi.spyOn(machine, "snapshot");
  await snapshotting.halt();
  await applyTo(50n);
  await offered();
  await expect(snapshotting.take()).rejects.toThrow("the node stopped");
  await expect(snapshotting.compact(undefined)).rejects.toThrow("the node stopped");
  expect(pin).not.toHaveBeenCalled();
  expect(counters.compactions).toBe(0);
});

test("a snapshot for a peer that a halt gives up is no failure", async () => {
  const { snapshotting, counters, lines, snapshots, machine, applyTo, offered } = sceneOf();
  await applyTo(5n);
  await Promise.all([offered(), snapshotting.halt()]);
  expect([snapshots.latest(), machine.pinned.size]).toEqual([undefined, 0]);
  expect([counters.snapshotFailures, lines]).toEqual([0, []]);
});
