// Reads what nodes with many groups report. Nodes, the command and the console share these functions.

import type { GroupDeletion, ProcessReport } from "../gen/raftnode/host_pb.js";
import type { GroupId } from "../raft/core/types.js";

/** Returns the groups that are deleted in the whole cluster. */
export function deletedGroups(deletions: readonly GroupDeletion[] = []): ReadonlySet<GroupId> {
  return new Set(deletions.flatMap(({ group, revoked }) => (revoked ? [] : group)));
}

/** Counts the replicas of a process, in any state. */
export function replicaCount({ groups }: ProcessReport): number {
  return groups === undefined ? 0 : groups.running + groups.opening + groups.failed + groups.removed;
}
