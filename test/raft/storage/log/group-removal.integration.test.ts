// Tests removing a group: what remains, when the call resolves, and concurrent use of the group's ID. Uses real LMDB.

import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { create } from "@bufbuild/protobuf";
import { expect, onTestFinished, test, vi } from "vitest";
import { MembershipRecordSchema } from "../../../../src/gen/records/raft_pb.js";
import { newConfState, newHardState, newSnapshot } from "../../../../src/raft/core/messages.js";
import type { GroupLogs } from "../../../../src/raft/storage/group-logs.js";
import { LogEnvironment } from "../../../../src/raft/storage/log/environment.js";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import { LogInspector } from "../../../../src/raft/storage/tools/inspect-log.js";
import { gate } from "../../../support/gate.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { recordsIn } from "../stored-records.js";
import {
  contents,
  entriesOf,
  MEMBERS,
  numbered,
  openGroup,
  openGroups,
  watchedLogger,
  writeOf,
} from "../support.js";

/** Event loop turns after which any call that is not blocked has finished. */
const QUIET_TURNS = 20;
/** Microtask steps between a removal and closing the folder. */
const STEPS = [0, 3, 6, 12];

/** The next batch reaches the disk when `release` is called. */
function holdNextBatch(): { readonly release: () => void } {
  const { write } = LogEnvironment.prototype;
  const { open: release, opened: held } = gate();
  vi.spyOn(LogEnvironment.prototype, "write").mockImplementationOnce(async function (
    this: LogEnvironment,
    ...args
  ) {
    await held;
    return Reflect.apply(write, this, args);
  });
  onTestFinished(() => void vi.restoreAllMocks());
  return { release };
}

test("a removed group leaves only a tombstone, and cannot be opened", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const [gone, stays] = [await openGroup(logs, 5n), await openGroup(logs, 6n)];
  await gone.append({ ...writeOf([]), snapshot: newSnapshot(1n, 1n, newConfState({ voters: [1n] })) });
  await Promise.all([gone, stays].map((log) => log.append(writeOf(entriesOf(2, 30, 1)))));
  await logs.removeGroup(5n);
  await expect(gone.append(writeOf(entriesOf(31, 31, 1)))).rejects.toMatchObject({ code: "closed" });
  expect(gone.stats().cachedBytes, "the removed group's cache is released").toBe(0);
  expect(contents(stays)).toEqual(numbered(2, 30, 1));
  const check = async (opened: GroupLogs): Promise<void> => {
    expect(opened.groupIds).toEqual([6n]);
    expect(
      [5n, 6n].filter((groupId) => opened.isRemoved(groupId)),
      "the removed groups",
    ).toEqual([5n]);
    await expect(openGroup(opened, 5n)).rejects.toMatchObject({ code: "removed" });
  };
  await check(logs);
  await logs.close();
  const records = recordsIn(join(dir, "raft.mdb")).map(({ name }) => name);
  const groupRecords = records.filter((name) => name.startsWith("groups: g\0\0\0\0\0\0\0\x05"));
  expect(groupRecords).toEqual([expect.stringMatching(/\/raft\/removed$/)]);
  const again = await openGroups(dir);
  await check(again);
  expect(contents(await openGroup(again, 6n))).toEqual(numbered(2, 30, 1));
});

test("a readmitted group has none of its old entries, also after a restart", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const old = await openGroup(logs, 5n);
  const snapshotAt = (index: bigint) => ({
    ...writeOf([]),
    snapshot: newSnapshot(index, 1n, newConfState({ voters: [1n] })),
  });
  await old.append(snapshotAt(1n));
  await old.append({ ...writeOf(entriesOf(2, 30, 2)), hardState: newHardState(3n, 2n, 1n) });
  await logs.removeGroup(5n);
  await logs.close();

  const removed = await openGroups(dir);
  expect(removed.tombstoneOf(5n)).toMatchObject({ term: 3n, vote: 2n, lastIndex: 30n, lastTerm: 2n });
  const membership = create(MembershipRecordSchema, { awaitedIndex: 10n });
  await removed.readmitGroup(5n, { hardState: newHardState(4n, 1n, 0n), membership });
  await removed.close();

  const returned = await openGroups(dir);
  const log = await openGroup(returned, 5n);
  expect([log.membership, log.storage.lastIndex(), log.storage.initialState().hardState.term]).toEqual([
    membership,
    0n,
    4n,
  ]);
  await log.append(snapshotAt(10n));
  await log.append(writeOf(entriesOf(11, 12, 4)));
  expect(log.membership.awaitedIndex).toBeUndefined();
  await returned.close();
  expect(contents(await openGroup(await openGroups(dir), 5n))).toEqual(numbered(11, 12, 4));
});

test("removing an unknown group writes nothing and leaves its ID free", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const { batches } = logs.stats();
  await logs.removeGroup(9n);
  expect([logs.stats().batches, logs.isRemoved(9n)]).toEqual([batches, false]);
  const inspector = await LogInspector.open(dir);
  expect(inspector.records.formatVersion).toBe(3n);
  await inspector.close();
  await (await openGroup(logs, 9n)).append(writeOf(entriesOf(2, 5, 1)));
  await logs.close();
  expect(contents(await openGroup(await openGroups(dir), 9n))).toEqual(numbered(2, 5, 1));
});

test("group 0 cannot be removed", async () => {
  const logs = await openGroups(temporaryFolder());
  await expect(logs.removeGroup(0n)).rejects.toThrow(RangeError);
});

test("removeGroup() resolves only once the removal is durable, also when repeated", async () => {
  const logs = await openGroups(temporaryFolder());
  await (await openGroup(logs, 5n)).append(writeOf(entriesOf(2, 30, 1)));
  const { release } = holdNextBatch();
  let settledCalls = 0;
  const remove = () =>
    logs.removeGroup(5n).then(() => {
      settledCalls += 1;
    });
  const removals = [remove(), remove()];
  for (let turn = 0; turn < QUIET_TURNS; turn += 1) await nextTurn();
  removals.push(remove());
  await nextTurn();
  expect([settledCalls, logs.groupIds]).toEqual([0, []]);
  release();
  await Promise.all(removals);
  await remove();
  expect(settledCalls).toBe(4);
});

test("a group removed while opening yields a closed log", async () => {
  const logs = await openGroups(temporaryFolder());
  const snapshots = await SnapshotFiles.open(temporaryFolder());
  const opening = openGroup(logs, 5n, { snapshots, bootstrap: MEMBERS });
  const removed = logs.removeGroup(5n);
  await expect(openGroup(logs, 5n, { snapshots })).rejects.toMatchObject({ code: "removed" });
  await removed;
  await expect((await opening).append(writeOf(entriesOf(2, 2, 1)))).rejects.toMatchObject({ code: "closed" });
  expect(logs.groupIds).toEqual([]);
});

test("a group is removed even if it concurrently fails to open", async () => {
  const logger = watchedLogger();
  logger.debug.mockImplementation(() => {
    throw new Error("the logger is broken");
  });
  const dir = temporaryFolder();
  const logs = await openGroups(dir, { logger });
  const snapshots = await SnapshotFiles.open(temporaryFolder());
  const failed = expect(logs.openGroup(5n, { snapshots })).rejects.toThrow("the logger is broken");
  await Promise.all([failed, logs.removeGroup(5n)]);
  await logs.close();
  expect((await openGroups(dir)).isRemoved(5n)).toBe(true);
});

test("a removal concurrent with close() survives a restart", async () => {
  const dir = temporaryFolder();
  for (const steps of STEPS) {
    const groupId = BigInt(steps + 1);
    const fatal: Error[] = [];
    const logs = await openGroups(dir, { onFatal: (error) => fatal.push(error) });
    await openGroup(logs, groupId);
    const removed = logs.removeGroup(groupId);
    for (let step = 0; step < steps; step += 1) await Promise.resolve();
    await logs.close();
    await removed;
    expect(fatal, `closed after ${steps} steps`).toEqual([]);
    const again = await openGroups(dir);
    expect(again.isRemoved(groupId), `closed after ${steps} steps`).toBe(true);
    await again.close();
  }
});

test("close() does not wait for a removed group's entries to be deleted", async () => {
  const space = { quotaBytes: 1, minFreeBytes: 0, reserveBytes: 0 };
  const logs = await openGroups(temporaryFolder(), { space });
  await (await openGroup(logs, 5n)).append(writeOf(entriesOf(2, 30, 1)));
  await Promise.all([logs.removeGroup(5n), logs.close()]);
  expect(logs.stats().garbageKeys).toBe(29);
});
