// Decides whether a replica lags. A few entries may be a moment's work or a minute's, so one look shows only a long backlog. A
// second look shows whether the replica has meanwhile applied what was committed at the first.

import type { MetricsResponse } from "../../gen/raftnode/metrics_pb.js";
import { type GroupId, type LogIndex, maxOf } from "../../raft/core/types.js";

/** A replica that is further behind than this lags, however fast it is. */
const MAX_LAG_ENTRIES = 1_000n;

/** The time between two looks. A replica that keeps up learns of a commit and applies it much sooner. */
export const SECOND_LOOK_MS = 1_000;

/** How far one replica has got. */
export interface ReplicaProgress {
  readonly group: GroupId;
  readonly commit: LogIndex;
  readonly applied: LogIndex;
}

/** Returns the highest commit index of one group. That of a forked replica counts the entries of another history. */
export function highestCommit(replicas: readonly Pick<MetricsResponse, "commit" | "agreement">[]): LogIndex {
  return replicas.reduce(
    (most, { commit, agreement }) => (agreement?.forked ? most : maxOf(most, commit)),
    0n,
  );
}

/** Returns the highest commit index of each group. */
export function commitsOf(replicas: readonly ReplicaProgress[]): ReadonlyMap<GroupId, LogIndex> {
  const commits = new Map<GroupId, LogIndex>();
  for (const { group, commit } of replicas) commits.set(group, maxOf(commits.get(group) ?? 0n, commit));
  return commits;
}

/** Whether a replica is behind, but by so little that only a second look shows whether it lags. */
export function needsSecondLook(replicas: readonly ReplicaProgress[]): boolean {
  const commits = commitsOf(replicas);
  return replicas.some(({ group, applied }) => {
    const commit = commits.get(group) ?? 0n;
    return applied < commit && !lags(applied, commit);
  });
}

/** @param earlierCommit the group's commit index at the first look, if this is the second */
export function lags(applied: LogIndex, commit: LogIndex, earlierCommit: LogIndex = 0n): boolean {
  return commit - applied > MAX_LAG_ENTRIES || applied < earlierCommit;
}
