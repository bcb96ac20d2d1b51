// Shared helpers of the storage tests: temporary folders, logs in them, and shorthands for entries.

import { fstatSync, type Stats } from "node:fs";
import { type FileHandle, open } from "node:fs/promises";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { create } from "@bufbuild/protobuf";
import { type Mock, onTestFinished, vi } from "vitest";
import type { Entry } from "../../../src/gen/eraftpb_pb.js";
import { type MembershipRecord, MembershipRecordSchema } from "../../../src/gen/records/raft_pb.js";
import { newConfState, newHardState, newNormalEntry } from "../../../src/raft/core/messages.js";
import type { DurableLog, LogWrite } from "../../../src/raft/runtime/ports/log.js";
import type { GroupLog, GroupLogOptions } from "../../../src/raft/storage/group-log.js";
import { GroupLogs, type GroupLogsOptions } from "../../../src/raft/storage/group-logs.js";
import { LmdbStorage, type LmdbStorageOptions } from "../../../src/raft/storage/lmdb-storage.js";
import { LogEnvironment } from "../../../src/raft/storage/log/environment.js";
import type { GroupLogChange } from "../../../src/raft/storage/log/group-change.js";
import { loadLogFile } from "../../../src/raft/storage/log/loading/load-log.js";
import type { SharedLog } from "../../../src/raft/storage/log/shared-log.js";
import { SnapshotFiles } from "../../../src/raft/storage/snapshots/snapshot-files.js";
import type { Clock } from "../../../src/util/clock.js";
import type { Logger } from "../../../src/util/logger.js";
import { systemClock } from "../../../src/util/system-clock.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

export const MEMBERS: MembershipRecord = create(MembershipRecordSchema, {
  confState: newConfState({ voters: [1n, 2n, 3n] }),
  index: 1n,
  addresses: [1n, 2n, 3n].map((id) => ({ id, address: `node-${id}:4001` })),
});

/** A clock whose timers never fire. */
export const WITHOUT_TIMERS: Clock = { ...systemClock, after: () => () => {} };

/** Returns a logger that records its calls at each level. */
export function watchedLogger(): Readonly<Record<keyof Logger, Mock<Logger["info"]>>> {
  return { debug: vi.fn(), info: vi.fn(), warn: vi.fn(), error: vi.fn() };
}

/** Returns the prototype of all file handles. */
export async function fileHandles(): Promise<FileHandle> {
  const handle = await open(import.meta.dirname);
  await handle.close();
  return Object.getPrototypeOf(handle);
}

/** Runs `call` with a faked `process.platform`. */
export async function onPlatform<T>(other: NodeJS.Platform, call: () => Promise<T>): Promise<T> {
  const { platform } = process;
  Object.defineProperty(process, "platform", { value: other });
  try {
    return await call();
  } finally {
    Object.defineProperty(process, "platform", { value: platform });
  }
}

/** Event loop turns after which any call that is not blocked has finished. */
const QUIET_TURNS = 10;

/** Resolves when no file operation is in flight. */
export async function quiet(): Promise<void> {
  for (let turns = 0; turns < QUIET_TURNS; await nextTurn()) {
    const isBusy = process.getActiveResourcesInfo().some((name) => /^(FSReq|CloseReq)/.test(name));
    turns = isBusy ? 0 : turns + 1;
  }
}

/** Opens the log of node 1 in `dir`; it is closed when the test ends. */
export async function openLog(dir: string, options: Partial<LmdbStorageOptions> = {}): Promise<LmdbStorage> {
  const log = await LmdbStorage.open({
    dir,
    clusterId: "test-cluster",
    nodeId: 1n,
    snapshots: options.snapshots ?? (await SnapshotFiles.open(join(dir, "snapshots"))),
    ...options,
  });
  onTestFinished(() => log.close().catch(() => {}));
  return log;
}

/** Opens the logs of all groups of node 1 in `dir`; they are closed when the test ends. */
export async function openGroups(dir: string, options: Partial<GroupLogsOptions> = {}): Promise<GroupLogs> {
  const logs = await GroupLogs.open({ dir, clusterId: "test-cluster", nodeId: 1n, ...options });
  onTestFinished(() => logs.close().catch(() => {}));
  return logs;
}

/** Opens a group's log, with an empty snapshot store unless one is given. */
export async function openGroup(
  logs: GroupLogs,
  groupId: bigint,
  options: Partial<GroupLogOptions> = { bootstrap: MEMBERS },
): Promise<GroupLog> {
  const snapshots = options.snapshots ?? (await SnapshotFiles.open(join(temporaryFolder(), "snapshots")));
  return logs.openGroup(groupId, { ...options, snapshots });
}

/** Builds a raw batch change, for group 0 by default, that bypasses the log. */
export function changeOf(change: Partial<GroupLogChange>): GroupLogChange {
  const extent = { boundary: { index: 0n, term: 0n }, last: 0n };
  const hardState = newHardState(0n, 0n, 0n);
  const replacedFrom = change.entries?.[0]?.index;
  return { groupId: 0n, records: new Map(), entries: [], replacedFrom, extent, hardState, ...change };
}

/** Writes raw changes to the file of a closed log. */
export async function writeChanges(
  file: string,
  ...changes: readonly Partial<GroupLogChange>[]
): Promise<void> {
  const environment = await LogEnvironment.open(file, await loadLogFile(file));
  await environment.write(changes.map(changeOf));
  await environment.close();
}

/** Creates an empty file that can hold many groups. */
export async function createEnvironment(shared: SharedLog): Promise<LogEnvironment> {
  const environment = await LogEnvironment.create(join(temporaryFolder(), "raft.mdb"));
  await environment.prepareForGroups(shared);
  return environment;
}

/** Returns entries that never share a record, as all entries in formats 1 and 2. */
export function singly(entries: readonly Entry[]): Entry[] {
  return entries.map((entry) => ({ ...entry, syncLog: true }));
}

/** Returns entries `[first, last]` of one term. Their data spells out the index and the term. */
export function entriesOf(first: number, last: number, term: number, dataBytes = 0): Entry[] {
  const entries: Entry[] = [];
  for (let index = first; index <= last; index += 1) {
    const data = Buffer.alloc(Math.max(dataBytes, 24), `${index}/${term} `);
    entries.push(Object.freeze(newNormalEntry(BigInt(term), BigInt(index), new Uint8Array(data))));
  }
  return entries;
}

export function writeOf(entries: readonly Entry[], commit?: number, term = 1): LogWrite {
  const hardState = commit === undefined ? undefined : newHardState(BigInt(term), 0n, BigInt(commit));
  return { snapshot: undefined, entries, hardState, mustSync: true };
}

/** Every entry that the log serves. */
export function entriesIn({ storage }: DurableLog): readonly Entry[] {
  return storage.entries(storage.firstIndex(), storage.lastIndex() + 1n, Number.POSITIVE_INFINITY, {
    canAsync: false,
    purpose: "other",
  });
}

/** Every entry that the log serves, as "index/term". */
export function contents(log: DurableLog): string[] {
  return entriesIn(log).map((entry) => `${entry.index}/${entry.term}`);
}

export function numbered(first: number, last: number, term: number): string[] {
  return Array.from({ length: last - first + 1 }, (_, offset) => `${first + offset}/${term}`);
}

/** Creates a log with entries 151 to 410, committed up to 400, after conflicts, compaction and multi-page values. */
export async function usedFolder(shape = (entries: Entry[]) => entries): Promise<string> {
  const dir = temporaryFolder();
  const log = await openLog(dir, { bootstrap: MEMBERS });
  for (let batch = 0; batch < 20; batch += 1) {
    const first = 2 + batch * 20;
    await log.append(writeOf(shape(entriesOf(first, first + 19, 1, batch % 5 === 0 ? 6000 : 200)), first));
  }
  await log.append(writeOf(shape(entriesOf(395, 410, 3)), 400, 3));
  await log.compact(150n);
  await log.close();
  return dir;
}

/** Records the stats of every file or folder flushed from now on, in order. */
export async function watchFlushes(): Promise<readonly Stats[]> {
  const flushes: Stats[] = [];
  const sync = vi.spyOn(await fileHandles(), "sync").mockImplementation(async function (this: FileHandle) {
    flushes.push(fstatSync(this.fd));
  });
  onTestFinished(() => sync.mockRestore());
  return flushes;
}
