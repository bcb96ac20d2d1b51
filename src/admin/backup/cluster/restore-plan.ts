// Decides whether a group can be restored into a running cluster, and which processes get its replicas.

import type { SnapshotInfo } from "../../../gen/raftnode/admin_pb.js";
import { type GroupReport, GroupState, ProcessState } from "../../../gen/raftnode/host_pb.js";
import { type GroupId, type NodeId, sortedIds } from "../../../raft/core/types.js";
import { nodesNamed } from "../../../raft/remedies/nodes-named.js";
import { remedy } from "../../../raft/remedies/remedy.js";
import { bootstrapIdOf, restoredStateId } from "../../../raft/runtime/bootstrap/bootstrap-id.js";
import { initialMembers } from "../../../server/host/directory/entries.js";
import type { ClusterState } from "../../hosts/cluster-state.js";
import { refusal } from "../backup-error.js";

/** What `restoreIntoCluster` does. */
export interface GroupRestorePlan {
  readonly group: GroupId;
  /** The voters afterwards. */
  readonly voters: readonly NodeId[];
  /** Those that an interrupted call has already given the state. If there are any, the backup is not loaded again. */
  readonly restored: readonly NodeId[];
}

/** @throws BackupError */
export function planGroupRestore(
  group: GroupId,
  backup: SnapshotInfo,
  state: ClusterState,
  replicas: number | undefined,
): GroupRestorePlan {
  const silent = downProcesses(state);
  if (silent.length > 0) {
    const problem = `node ${silent.join(", ")} does not respond, and may have group ${group} with newer writes`;
    throw refusal("unreachable", problem, remedy("mayHaveGroup", silent));
  }
  const available = [...state.processes.values()].flatMap(({ entry, isFull }) =>
    entry.state === ProcessState.ACTIVE && !isFull ? entry : [],
  );
  const former = backup.membership?.members.flatMap(({ id, learner }) => (learner ? [] : id)) ?? [];
  const count = replicas ?? Math.max(1, Math.min(former.length, available.length));
  if (count > available.length) {
    const problem = `group ${group} needs ${count} nodes, but only ${available.length} can take replicas`;
    throw refusal("usage", problem, remedy("tooFewNodes"));
  }
  const isAsBefore =
    former.length === count && former.every((id) => available.some((entry) => entry.id === id));
  const chosen = isAsBefore ? former : initialMembers(group, count, available);

  const reports = state.groups.flatMap(({ reports }) => reports).filter((report) => !isEmpty(report));
  if (reports.length === 0) return { group, voters: chosen, restored: [] };
  const ownIds = [...state.processes.keys()].map((id) =>
    bootstrapIdOf({ voters: [id], learners: [] }, restoredStateId(backup)),
  );
  const isOwn = reports.every(({ bootstrapId }) => ownIds.includes(bootstrapId));
  const restored = reports[0]?.voters ?? [];
  if (isOwn && restored.length < count)
    return { group, voters: [...new Set([...restored, ...chosen])].slice(0, count), restored };
  const nodes = nodesNamed(sortedIds(new Set(reports.map(({ processId }) => processId))));
  const problem = `group ${group} exists on ${nodes}${isOwn ? ", and was restored from this backup before" : ""}`;
  throw refusal("groupExists", problem, remedy("groupExists", group, state.clusterId));
}

export function downProcesses({ processes }: ClusterState): NodeId[] {
  return [...processes.values()].flatMap(({ entry, isUp }) =>
    isUp || entry.state === ProcessState.REMOVED ? [] : entry.id,
  );
}

/** An interrupted call may leave a replica that waits for its state. */
function isEmpty({ state, voters, applied }: GroupReport): boolean {
  return state === GroupState.RUNNING && voters.length === 0 && applied === 0n;
}
