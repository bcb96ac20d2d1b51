// Merges copies of the process directory, and places new groups on its processes. The result of a merge does not depend on the
// order of the copies, so processes agree once they have exchanged theirs.

import { createHash } from "node:crypto";
import { type GroupId, type NodeId, sortedIds } from "../../../core/types.js";
import { type DirectoryEntry, type OperationRecord, ProcessState } from "../../../gen/service_pb.js";

export const MAX_ZONE_LENGTH = 64;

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
