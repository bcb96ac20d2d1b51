// Tests which term, vote, membership and state a node recovers when its log, state and snapshot are at different indexes on
// startup.

import { setImmediate } from "node:timers/promises";
import { expect, test, vi } from "vitest";
import type { Snapshot } from "../../../../src/gen/eraftpb_pb.js";
import { newConfState, newHardState, newSnapshot } from "../../../../src/raft/core/messages.js";
import type { Membership } from "../../../../src/raft/runtime/membership/membership.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { recover } from "../../../../src/raft/runtime/snapshots/recovery.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { MemorySnapshots } from "../../../../src/testing/memory-snapshots.js";
import { bootstrapMembership, ELECTION_MS, Group } from "../../../support/node-harness.js";
import { MemoryLog } from "../../../support/node-log.js";
import { NotebookMachine } from "../../../support/node-machine.js";
import { holdDisk } from "../support.js";

const IDS = [1n, 2n, 3n];

interface Disk {
  readonly clock: ManualClock;
  readonly log: MemoryLog;
  readonly snapshots: MemorySnapshots;
  readonly snapshot: Snapshot;
}

/** Returns the log of a new group, and a snapshot at index 50 and term 3. */
async function diskWithSnapshot(membership = bootstrapMembership(IDS)): Promise<Disk> {
  const clock = new ManualClock();
  const snapshots = new MemorySnapshots();
  const { metadata } = newSnapshot(50n, 3n, newConfState({ voters: IDS }));
  if (metadata === undefined) throw new Error("the snapshot has no metadata");
  const snapshot = await snapshots.create(metadata, membership, (sink) => sink(Buffer.from('["new"]')));
  return { clock, log: MemoryLog.bootstrap(clock, bootstrapMembership(IDS)), snapshots, snapshot };
}

/** Runs recovery, and lets the pending disk writes complete. */
async function recovered({ clock, ...parts }: Disk, stateMachine: NotebookMachine): Promise<Membership> {
  const recovering = recover({ id: 1n, clusterId: "test", ...parts, stateMachine, logger: SILENT });
  recovering.catch(() => {});
  await clock.settle();
  return recovering;
}

test.each([
  ["an older term clears the vote", { term: 1n, vote: 2n }, { term: 3n, vote: 0n }],
  ["the same term keeps the vote", { term: 3n, vote: 2n }, { term: 3n, vote: 2n }],
  ["a newer term keeps the term and the vote", { term: 5n, vote: 2n }, { term: 5n, vote: 2n }],
])("a term 3 snapshot over a log in %s", async (_, before, after) => {
  const disk = await diskWithSnapshot();
  const hardState = newHardState(before.term, before.vote, 1n);
  void disk.log.append({ snapshot: undefined, entries: [], hardState, mustSync: true });
  await recovered(disk, new NotebookMachine({ appliedIndex: 50n, commands: [] }));
  expect(disk.log.storage.initialState().hardState).toMatchObject({ ...after, commit: 50n });
});

test("a state ahead of the log but behind the newest snapshot is restored", async () => {
  const disk = await diskWithSnapshot();
  const stateMachine = new NotebookMachine({ appliedIndex: 40n, commands: ["old"] });
  await recovered(disk, stateMachine);
  expect([stateMachine.appliedIndex, stateMachine.commands]).toEqual([50n, ["new"]]);
  expect(disk.log.storage.firstIndex()).toBe(51n);
});

test.each([
  { how: "changed after the snapshot", index: 60n },
  { how: "rewritten manually at the same index", index: 1n },
])("restoring a lost state keeps a membership that was $how", async ({ index }) => {
  const disk = await diskWithSnapshot();
  const { log, snapshot } = disk;
  void log.append({ snapshot, entries: [], hardState: newHardState(3n, 0n, 50n), mustSync: true });
  void log.saveMembership({ ...bootstrapMembership([1n, 2n]), index });
  const stateMachine = new NotebookMachine();
  expect(await recovered(disk, stateMachine)).toMatchObject({ index, voters: [1n, 2n] });
  expect(log.membership.index).toBe(index);
  expect(stateMachine.commands).toEqual(["new"]);
});

test("a new group's node advances its state to the start of the log first", async () => {
  const stateMachine = new NotebookMachine();
  stateMachine.gate = setImmediate();
  const log = MemoryLog.bootstrap(new ManualClock(), bootstrapMembership(IDS));
  await recover({
    id: 1n,
    clusterId: "test",
    log,
    snapshots: new MemorySnapshots(),
    stateMachine,
    logger: SILENT,
  });
  expect([stateMachine.appliedIndex, stateMachine.restoredAt]).toEqual([1n, []]);
});

test("a state that ends before the log begins is cleared before the restore", async () => {
  const disk = await diskWithSnapshot();
  const { log, snapshots, snapshot } = disk;
  const steps: string[] = [];
  const old = { appliedIndex: 7n, commands: ["old"] };
  const stateMachine = Object.assign(new NotebookMachine(old, (step) => steps.push(step)), {
    async clear() {
      steps.push("cleared");
    },
  });
  void log.append({ snapshot, entries: [], hardState: newHardState(3n, 0n, 50n), mustSync: true });
  const damaged = vi.spyOn(snapshots, "openRead").mockRejectedValueOnce(new Error("damaged"));
  await expect(recovered(disk, stateMachine)).rejects.toThrow("damaged");
  damaged.mockRestore();
  expect(steps).toEqual([]);
  await recovered(disk, stateMachine);
  expect(steps).toEqual(["cleared", "restored 50"]);
  expect(stateMachine.commands).toEqual(["new"]);
});

test("a state is not cleared for a snapshot in which the state machine finds damage", async () => {
  const disk = await diskWithSnapshot();
  const { log, snapshot } = disk;
  const stateMachine = Object.assign(new NotebookMachine({ appliedIndex: 7n, commands: ["old"] }), {
    clear: () => Promise.reject(new Error("the state was cleared")),
    findSnapshotDamage: async () => "a record fails its checksum",
  });
  void log.append({ snapshot, entries: [], hardState: newHardState(3n, 0n, 50n), mustSync: true });
  await recovered(disk, stateMachine);
  expect(stateMachine.commands).toEqual(["old"]);
});

test.each([
  [
    "does not advance the index",
    async (_: bigint, body: AsyncIterable<Uint8Array>) => {
      for await (const _chunk of body);
    },
    "the state machine is at index 0 after a snapshot at 50 was restored",
  ],
  ["throws", () => Promise.reject(new Error("no space")), "no space"],
])("a restore that %s fails the start and closes the snapshot", async (_, restore, why) => {
  const disk = await diskWithSnapshot();
  const { log, snapshots, snapshot } = disk;
  void log.append({ snapshot, entries: [], hardState: newHardState(3n, 0n, 50n), mustSync: true });
  let open = 0;
  const openRead = snapshots.openRead.bind(snapshots);
  snapshots.openRead = async (snapshotId) => {
    const body = await openRead(snapshotId);
    open += 1;
    return Object.assign(body, {
      async close() {
        open -= 1;
      },
    });
  };
  await expect(recovered(disk, Object.assign(new NotebookMachine(), { restore }))).rejects.toThrow(why);
  expect(open).toBe(0);
});

test("a state that cannot be cleared fails the start and closes the snapshot", async () => {
  const disk = await diskWithSnapshot();
  const { log, snapshots, snapshot } = disk;
  void log.append({ snapshot, entries: [], hardState: newHardState(3n, 0n, 50n), mustSync: true });
  const stateMachine = Object.assign(new NotebookMachine({ appliedIndex: 7n, commands: ["old"] }), {
    clear: () => Promise.reject(new Error("read-only")),
  });
  await expect(recovered(disk, stateMachine)).rejects.toThrow("read-only");
  expect(snapshots.readers.size, "open snapshots").toBe(0);
});

/** The snapshot is at index 50. Without `logAfter`, the log is new and ends at index 1. */
test.each([
  { state: 7n, logAfter: 60n, problem: /the entries in between are lost/ },
  { state: 0n, logAfter: 51n, problem: /the entries in between are lost/ },
  { state: 51n, logAfter: undefined, problem: /the log has lost entries/ },
])(
  "a sole voter does not start if no snapshot bridges state and log: %o",
  async ({ state, logAfter, problem }) => {
    for (const hasSnapshot of [true, false]) {
      const disk = await diskWithSnapshot();
      void disk.log.saveMembership(bootstrapMembership([1n]));
      if (!hasSnapshot) await disk.snapshots.removeBefore(99n);
      if (logAfter !== undefined) {
        const snapshot = newSnapshot(logAfter, 3n, newConfState({ voters: IDS }));
        void disk.log.append({
          snapshot,
          entries: [],
          hardState: newHardState(3n, 0n, logAfter),
          mustSync: true,
        });
      }
      const stateMachine = new NotebookMachine({ appliedIndex: state, commands: ["old"] });
      await expect(recovered(disk, stateMachine)).rejects.toThrow(problem);
      expect([stateMachine.appliedIndex, stateMachine.commands]).toEqual([state, ["old"]]);
    }
  },
);

test("a snapshot's newer membership is adopted, and the snapshot is kept", async () => {
  const disk = await diskWithSnapshot();
  const { log, snapshots, snapshot } = disk;
  void log.append({ snapshot, entries: [], hardState: newHardState(3n, 0n, 50n), mustSync: true });
  const membership = { ...bootstrapMembership([1n, 2n]), index: 45n };
  if (snapshot.metadata === undefined) throw new Error("the snapshot has no metadata");
  const newer = await snapshots.create(snapshot.metadata, membership, (sink) => sink(Buffer.from("[]")));
  expect(await recovered(disk, new NotebookMachine())).toMatchObject({ index: 45n, voters: [1n, 2n] });
  expect(snapshots.latest()).toBe(newer);
});

test.each([
  { record: "the advanced log", state: 50n, write: "append snapshot=50 term=3 commit=50" },
  { record: "the membership of the snapshot", state: 0n, write: "membership=45" },
])("a node does not start before $record is durable", async ({ state, write }) => {
  const disk = await diskWithSnapshot({ ...bootstrapMembership([1n, 2n]), index: 45n });
  const { clock, log, snapshots } = disk;
  const snapshot = newSnapshot(50n, 3n, newConfState({ voters: IDS }));
  if (state === 0n) void log.append({ snapshot, entries: [], hardState: undefined, mustSync: true });
  await clock.settle();
  const release = holdDisk(disk);
  const append = vi.spyOn(log, "append");
  const started = vi.fn();
  const stateMachine = new NotebookMachine({ appliedIndex: state, commands: [] });
  void recover({ id: 1n, clusterId: "test", log, snapshots, stateMachine, logger: SILENT }).then(started);
  await clock.settle();
  expect(log.waiting).toEqual([write]);
  expect(append).not.toHaveBeenCalledWith(expect.objectContaining({ mustSync: false }));
  expect(started).not.toHaveBeenCalled();
  release();
  await clock.settle();
  expect(started).toHaveBeenCalledWith(expect.objectContaining({ index: 45n }));
});

test.each([
  { state: 0n, steps: ["restored 50"] },
  { state: 49n, steps: ["cleared", "restored 50"] },
  { state: 50n, steps: [] },
])("a state at index $state is replaced only as needed for a log after index 50", async (given) => {
  const disk = await diskWithSnapshot();
  const steps: string[] = [];
  const machine = new NotebookMachine({ appliedIndex: given.state, commands: [] }, (step) =>
    steps.push(step),
  );
  const clear = () => setImmediate().then(() => void steps.push("cleared"));
  await Promise.all([
    disk.log.append({ snapshot: disk.snapshot, entries: [], hardState: undefined, mustSync: true }),
    disk.clock.settle(),
  ]);
  await recovered(disk, Object.assign(machine, { clear }));
  expect(steps).toEqual(given.steps);
});

test.each([
  { made: "before members were removed manually", isOneLost: true, port: 7000, newSnapshots: 1 },
  { made: "before addresses were changed manually", isOneLost: false, port: 8000, newSnapshots: 1 },
  { made: "before a plain restart", isOneLost: false, port: 7000, newSnapshots: 0 },
])("a snapshot made $made sends no outdated membership", async ({ isOneLost, port, newSnapshots }) => {
  const group = await Group.led(IDS, { compaction: { afterEntries: 4, keepEntries: 2 } });
  const [leader, follower, other] = [group.at(1n), group.at(2n), group.at(3n)];
  group.network.isolate(follower.id);
  for (let n = 0; n < 20; n += 1) await group.propose(leader.id, `c${n}`);
  await group.settled(leader.node.takeSnapshot());
  const stopped = [leader, follower, other].map(({ id }) => group.crash(id));
  group.network.heal();
  // Change only the logs, as `raft-node recover` does.
  const survivors = stopped.filter(({ id }) => !isOneLost || id !== other.id);
  const membership = bootstrapMembership(survivors.map(({ id }) => id));
  for (const member of membership.addresses) member.address = `node-${member.id}:${port}`;
  let created = 0;
  for (const station of survivors) {
    const log = station.log.afterCrash();
    await group.settled(log.saveMembership(membership));
    const { node } = await group.restart({ ...station, log });
    node.on("snapshot", ({ kind }) => {
      if (kind === "created" && node.id === leader.id) created += 1;
    });
    // Only the node that has the snapshot can be elected.
    if (station.id === follower.id) await group.elect();
  }
  await group.clock.advance(3 * ELECTION_MS);
  const { node, machine } = group.at(follower.id);
  expect(machine.commands).toHaveLength(20);
  expect(node.membership).toEqual(group.node(leader.id).membership);
  expect(created, "newly created snapshots").toBe(newSnapshots);
  await group.stop();
});
