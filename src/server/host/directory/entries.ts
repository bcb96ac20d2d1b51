// Merges copies of the process directory, and places new groups on its processes. The result of a merge does not depend on the
// order of the copies, so processes agree once they have exchanged theirs.

import { createHash } from "node:crypto";
import {
  type DirectoryEntry,
  type GroupDeletion,
  type NodeGroups,
  type OperationRecord,
  ProcessState,
} from "../../../gen/raftnode/host_pb.js";
import { type GroupId, type NodeId, sortedIds } from "../../../raft/core/types.js";

export const MAX_ZONE_LENGTH = 64;
/** Older records are dropped. The processes that had these groups still have their own tombstones. */
const MAX_DELETIONS = 10_000;

/** Returns the newest entry of each process, ordered by id. */
export function mergeEntries(entries: readonly DirectoryEntry[]): DirectoryEntry[] {
  const newest = new Map<NodeId, DirectoryEntry>();
  for (const entry of entries) {
    const known = newest.get(entry.id);
    if (known === undefined || isNewer(entry, known)) newest.set(entry.id, entry);
  }
  return sortedIds(newest.keys()).flatMap((id) => newest.get(id) ?? []);
}

function isNewer(one: DirectoryEntry, other: DirectoryEntry): boolean {
  if (one.version !== other.version) return one.version > other.version;
  return `${one.state} ${one.address} ${one.zone}` > `${other.state} ${other.address} ${other.zone}`;
}

/** Returns the newest record of each group, ordered by group. Returns `known` itself if `others` add nothing. */
export function mergeDeletions(
  known: readonly GroupDeletion[],
  others: readonly GroupDeletion[],
): readonly GroupDeletion[] {
  if (others.length === 0) return known;
  const newest = new Map(known.map((record) => [record.group, record]));
  for (const record of others) {
    const old = newest.get(record.group);
    // Of two records with one version, the one that keeps the data wins.
    const isNewer =
      old === undefined ||
      record.version > old.version ||
      (record.version === old.version && record.revoked && !old.revoked);
    if (isNewer) newest.set(record.group, record);
  }
  const merged = [...newest.values()]
    .sort((a, b) => Number(b.version - a.version) || Number(b.group - a.group))
    .slice(0, MAX_DELETIONS)
    .sort((a, b) => Number(a.group - b.group));
  return merged.length === known.length && merged.every((record, at) => record === known[at])
    ? known
    : merged;
}

/** Returns the newest record of each process, ordered by id. */
export function mergeSummaries(records: readonly NodeGroups[]): NodeGroups[] {
  const oldestFirst = records.toSorted(
    (a, b) => Number(a.version - b.version) || b.fewestVoters - a.fewestVoters,
  );
  const newest = new Map(oldestFirst.map((record) => [record.node, record]));
  return sortedIds(newest.keys()).flatMap((id) => newest.get(id) ?? []);
}

export function newerOperation(
  known: OperationRecord | undefined,
  other: OperationRecord | undefined,
): OperationRecord | undefined {
  if (known === undefined || other === undefined) return known ?? other;
  const isLater = other.run === known.run ? other.sequence > known.sequence : other.run > known.run;
  return isLater ? other : known;
}

/**
 * Chooses the members of a new group by rendezvous hashing, taking one process from each zone before a second from any. It
 * ignores load and liveness, so that all processes with the same directory choose the same members.
 * @returns the members ordered by id, which are fewer than `replicas` if there are too few active processes
 */
export function initialMembers(
  group: GroupId,
  replicas: number,
  entries: readonly DirectoryEntry[],
): NodeId[] {
  const taken = new Map<string, number>();
  const ranked = entries
    .filter(({ state }) => state === ProcessState.ACTIVE)
    .map(({ id, zone }) => ({ id, zone, hash: createHash("sha256").update(`${group} ${id}`).digest() }))
    .sort((a, b) => a.hash.compare(b.hash))
    .map(({ id, zone }) => {
      const round = taken.get(zone) ?? 0;
      if (zone !== "") taken.set(zone, round + 1);
      return { id, round };
    })
    .sort((a, b) => a.round - b.round);
  return sortedIds(ranked.slice(0, replicas).map(({ id }) => id));
}
