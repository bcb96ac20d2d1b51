// Chooses the processes of a new cluster that each restored group gets. Every process computes the same result.

import { type GroupId, type NodeId, sortedIds } from "../../../raft/core/types.js";

/**
 * Groups keep their voters if the new cluster has all those ids. Otherwise they are spread evenly, and each keeps the number of its
 * voters if there are enough processes.
 * @param before the voters of each group when it was saved
 */
export function placeRestored(
  before: ReadonlyMap<GroupId, readonly NodeId[]>,
  processes: readonly NodeId[],
): ReadonlyMap<GroupId, readonly NodeId[]> {
  const available = new Set(processes);
  if ([...before.values()].every((voters) => voters.every((id) => available.has(id)))) return before;
  const ring = sortedIds(processes);
  const placed = new Map<GroupId, readonly NodeId[]>();
  let next = 0;
  for (const group of sortedIds(before.keys())) {
    const count = Math.min(before.get(group)?.length ?? 0, ring.length);
    placed.set(group, sortedIds([...ring.slice(next), ...ring].slice(0, count)));
    next = (next + count) % ring.length;
  }
  return placed;
}
