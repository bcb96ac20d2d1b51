// Tests the last phase of a file compaction. Changes made after the copy and before writes are paused must reach the new file,
// and little is copied during the pause. Uses real LMDB.

import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, vi } from "vitest";
import { newConfState, newSnapshot } from "../../../../../src/raft/core/messages.js";
import type { GroupLog } from "../../../../../src/raft/storage/group-log.js";
import type { GroupLogs } from "../../../../../src/raft/storage/group-logs.js";
import { LogEnvironment } from "../../../../../src/raft/storage/log/environment.js";
import { LogWriter } from "../../../../../src/raft/storage/log/log-writer.js";
import { entryKey, GROUPS_MARK, readEntryKey } from "../../../../../src/raft/storage/log/records/keys.js";
import { SnapshotFiles } from "../../../../../src/raft/storage/snapshots/snapshot-files.js";
import { temporaryFolder } from "../../../../support/temporary-folder.js";
import { testUnlessWindows as test } from "../../../../support/windows-rules.js";
import { damaged, recordsIn } from "../../stored-records.js";
import { changeOf, contents, entriesOf, MEMBERS, openGroups, writeOf } from "../../support.js";

interface Folder {
  readonly dir: string;
  readonly logs: GroupLogs;
  /** Opens the group, or returns it if it is already open. */
  group(groupId: bigint): Promise<GroupLog>;
}

async function open(dir: string): Promise<Folder> {
  const logs = await openGroups(dir, { cacheBytes: 0, compactFileBytes: Number.POSITIVE_INFINITY });
  const snapshots = await SnapshotFiles.open(join(dir, "snapshots"), { createFolderLater: true });
  const opened = new Map<bigint, GroupLog>();
  const group = async (groupId: bigint): Promise<GroupLog> => {
    const log = opened.get(groupId) ?? (await logs.openGroup(groupId, { snapshots, bootstrap: MEMBERS }));
    opened.set(groupId, log);
    return log;
  };
  return { dir, logs, group };
}

/** Creates groups with entries 2 to 20, committed up to 10. */
async function filled(...groupIds: readonly bigint[]): Promise<Folder> {
  const folder = await open(temporaryFolder());
  for (const groupId of groupIds)
    await (await folder.group(groupId)).append(writeOf(entriesOf(2, 20, 1), 10));
  return folder;
}

async function stateOf({ logs, group }: Folder): Promise<object[]> {
  const all = await Promise.all(logs.groupIds.map(group));
  return all.map((log) => ({ id: log.groupId, entries: contents(log), ...log.storage.initialState() }));
}

/** Runs `action` just before writes are first paused, and counts the pauses. */
function beforeWritesWait(action: () => Promise<unknown>): { readonly attempts: number } {
  const { exclusively } = LogWriter.prototype;
  const count = { attempts: 0 };
  let isActing = false;
  const watched = vi.spyOn(LogWriter.prototype, "exclusively");
  watched.mockImplementation(async function (this: LogWriter, run) {
    if (!isActing && ++count.attempts === 1) {
      isActing = true;
      await action();
      isActing = false;
    }
    return exclusively.call(this, run);
  });
  onTestFinished(() => watched.mockRestore());
  return count;
}

const append =
  (first: number, count: number, term = 1) =>
  (log: GroupLog) =>
    log.append(writeOf(entriesOf(first, first + count - 1, term), 11, term));
const install = (index: bigint) => (log: GroupLog) =>
  log.append({ ...writeOf([]), snapshot: newSnapshot(index, 2n, newConfState({ voters: [1n] })) });

test.each<[string, bigint[], bigint, (log: GroupLog) => Promise<unknown>, number]>([
  ["a few entries", [0n], 0n, append(21, 128), 1],
  ["too many entries to copy while writes are paused", [0n], 0n, append(21, 129), 2],
  ["entries that replace the same number of entries", [0n], 0n, append(20, 1, 2), 1],
  ["entries that replace a longer suffix", [0n], 0n, append(15, 2, 2), 1],
  ["a compaction", [0n], 0n, (log) => log.compact(10n), 1],
  ["a snapshot within the log", [0n], 0n, install(15n), 1],
  ["a snapshot beyond the end of the log", [0n], 0n, install(2n ** 40n), 1],
  ["the first group besides group 0", [0n], 7n, append(2, 20), 2],
  ["a few entries of another group", [7n], 7n, append(21, 1_024), 1],
  ["too many entries of another group to copy during the pause", [7n], 7n, append(21, 1_025), 2],
  ["a snapshot of another group", [7n], 7n, install(15n), 1],
])("the new file includes a last-moment change: %s", async (_, groupIds, groupId, action, attempts) => {
  const folder = await filled(...groupIds);
  let expected: object[] = [];
  const count = beforeWritesWait(async () => {
    await action(await folder.group(groupId));
    expected = await stateOf(folder);
  });
  expect(await folder.logs.compactFile()).toBe(true);
  expect(count.attempts).toBe(attempts);
  expect(await stateOf(folder)).toEqual(expected);

  // The next batch deletes entries that were copied but have since left the log.
  const first = await folder.group(0n);
  await first.saveMembership(first.membership);
  await folder.logs.close();
  const again = await open(folder.dir);
  const { storage } = await again.group(0n);
  const stored = recordsIn(join(folder.dir, "raft.mdb")).flatMap(({ key }) => readEntryKey(key)?.index ?? []);
  const outside = stored.filter((index) => index < storage.firstIndex() || index > storage.lastIndex());
  expect(outside.filter((index) => index !== GROUPS_MARK)).toEqual([]);
  expect(folder.logs.stats().garbageKeys).toBe(again.logs.stats().garbageKeys);
  expect(await stateOf(again)).toEqual(expect.arrayContaining(expected));
});

test("a record corrupted since opening fails the compaction and is named", async () => {
  const { dir, logs } = await filled(0n);
  const file = join(dir, "raft.mdb");
  // The file is modified in place, because lmdb has it mapped.
  writeFileSync(file, damaged(readFileSync(file), Buffer.from("node-2:4001")), { flag: "r+" });
  await expect(logs.compactFile()).rejects.toMatchObject({ code: "checksum", file, key: "/raft/conf_state" });
  expect(readdirSync(dir).filter((name) => name.startsWith("raft-new"))).toEqual([]);
});

test.each([20, 200])("a missing entry among %d fails the compaction and is named", async (last) => {
  const folder = await filled();
  const write = vi.spyOn(LogEnvironment.prototype, "write");
  onTestFinished(() => write.mockRestore());
  const log = await folder.group(0n);
  for (const entries of [entriesOf(2, 14, 1), entriesOf(15, 15, 1), entriesOf(16, last, 1)])
    await log.append(writeOf(entries));
  const [environment] = write.mock.contexts;
  if (!(environment instanceof LogEnvironment)) throw new Error("no write reached the environment");
  await environment.write([changeOf({ garbage: { from: 15n, to: 15n } })]);
  await expect(folder.logs.compactFile()).rejects.toMatchObject({ code: "gap", key: "/raft/entry/15" });
  expect(recordsIn(environment.file).map(({ key }) => key)).toContainEqual(entryKey(BigInt(last), last - 15));
});
