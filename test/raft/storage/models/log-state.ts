// What a log file holds, as plain values that the models compare with the real log.

import assert from "node:assert/strict";
import { crc32 } from "node:zlib";
import type { Entry } from "../../../../src/gen/eraftpb_pb.js";
import type { GroupLog } from "../../../../src/raft/storage/group-log.js";
import { GroupLogs, type GroupLogsOptions } from "../../../../src/raft/storage/group-logs.js";
import { LogInspector } from "../../../../src/raft/storage/tools/inspect-log.js";
import { verifyLog } from "../../../../src/raft/storage/tools/verify-log.js";

export interface GroupState {
  readonly term: number;
  readonly vote: number;
  readonly commit: number;
  readonly first: number;
  /** The voters are the nodes from 1 to this number. */
  readonly voters: number;
  /** The checksum of the snapshot's data. */
  readonly snapshot: number | undefined;
  /** See `describeEntry`. */
  readonly entries: readonly string[];
}

export type LogState = ReadonlyMap<bigint, GroupState | "removed">;

export const BLANK_GROUP: GroupState = {
  term: 0,
  vote: 0,
  commit: 0,
  first: 1,
  voters: 0,
  snapshot: undefined,
  entries: [],
};
export const BLANK_LOG: LogState = new Map([[0n, BLANK_GROUP]]);
export const GROUP_IDS: readonly bigint[] = [0n, 1n, 2n, 7n, 8n, 9n];
export const INLINE = { snapshots: "inline" } as const;

export type LogSettings = Pick<GroupLogsOptions, "dir" | "cacheBytes" | "clock">;

export interface OpenLog {
  readonly logs: GroupLogs;
  readonly groups: Map<bigint, GroupLog>;
}

/** Opens the file and all of its groups. It is compacted only on request. */
export async function openAll(settings: LogSettings): Promise<OpenLog> {
  const logs = await GroupLogs.open({
    clusterId: "test-cluster",
    nodeId: 1n,
    freeBytes: async () => 2 ** 40,
    compactFileBytes: Number.POSITIVE_INFINITY,
    ...settings,
  });
  const groups = new Map<bigint, GroupLog>();
  for (const id of new Set([0n, ...logs.groupIds])) groups.set(id, await logs.openGroup(id, INLINE));
  return { logs, groups };
}

export function stateOf({ logs, groups }: OpenLog): LogState {
  const state = new Map<bigint, GroupState | "removed">();
  for (const [id, log] of groups) state.set(id, groupStateOf(log));
  for (const id of GROUP_IDS) if (logs.isRemoved(id)) state.set(id, "removed");
  return state;
}

function groupStateOf(log: GroupLog): GroupState {
  const { storage, installedSnapshot } = log;
  const { hardState, confState } = storage.initialState();
  return {
    term: Number(hardState.term),
    vote: Number(hardState.vote),
    commit: Number(hardState.commit),
    first: Number(storage.firstIndex()),
    voters: confState.voters.length,
    snapshot: installedSnapshot && crc32(installedSnapshot.data),
    entries: readEntries(log, storage.firstIndex(), storage.lastIndex() + 1n).map(describeEntry),
  };
}

export function readEntries(
  { storage }: GroupLog,
  low: bigint,
  high: bigint,
  maxBytes = Number.POSITIVE_INFINITY,
): readonly Entry[] {
  return storage.entries(low, high, maxBytes, { canAsync: false, purpose: "other" });
}

export function describeEntry({ index, term, entryType, syncLog, context, data }: Entry): string {
  return `${index}/${term} ${entryType} ${syncLog} ${crc32(context)} ${crc32(data)}`;
}

/** Returns the number of entries that the tools find in a group of a closed log. They must find no problem. */
export async function inspectedEntries(dir: string, group: bigint): Promise<number> {
  const inspector = await LogInspector.open(dir, { group });
  const { problems, entries } = await verifyLog(inspector).finally(() => inspector.close());
  assert.deepEqual(problems, []);
  return entries;
}

export function groupIn(state: LogState, id: bigint): GroupState {
  const group = state.get(id);
  assert(typeof group === "object", `there is no group ${id}`);
  return group;
}

export function lastIndexOf({ first, entries }: GroupState): number {
  return first + entries.length - 1;
}

/** Returns a short text that differs between any two states. */
export function describeState(state: LogState): string {
  return GROUP_IDS.flatMap((id) => {
    const group = state.get(id);
    if (group === undefined) return [];
    return `group ${id}: ${group === "removed" ? group : describeGroup(group)}`;
  }).join("; ");
}

function describeGroup(group: GroupState): string {
  const { term, vote, commit, first, voters, snapshot = "none", entries } = group;
  const range = `entries ${first} to ${lastIndexOf(group)} (${crc32(entries.join())})`;
  return `term ${term}, vote ${vote}, commit ${commit}, ${voters} voters, snapshot ${snapshot}, ${range}`;
}
