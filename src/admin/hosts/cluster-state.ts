// Condenses a survey into what planning needs: the processes that belong to the cluster, and each group as its leader sees it.

import { create } from "@bufbuild/protobuf";
import {
  type DirectoryEntry,
  type GroupReport,
  GroupState,
  type OperationRecord,
  ProcessState,
  type Recipient,
  RecipientSchema,
} from "../../gen/raftnode/host_pb.js";
import type { Member } from "../../gen/raftnode/metrics_pb.js";
import type { GroupId, NodeId } from "../../raft/core/types.js";
import { NO_BOOTSTRAP_ID } from "../../raft/runtime/bootstrap/bootstrap-id.js";
import { BOOTSTRAP_INDEX } from "../../raft/runtime/membership/membership.js";
import { firstEntry } from "../../server/host/directory/directory.js";
import type { HostSurvey } from "../diagnosis/check-placement.js";
import type { IdentifiedNode } from "../diagnosis/clusters.js";
import { isClosedGroup0, isRunning } from "../diagnosis/group-view.js";

export interface ClusterProcess {
  readonly entry: DirectoryEntry;
  /** Where the process responds, or is expected to. */
  readonly address: string;
  /** Absent if the process does not respond. */
  readonly metrics?: IdentifiedNode | undefined;
  readonly isUp: boolean;
  readonly isFull: boolean;
}

export interface ClusterGroup {
  readonly id: GroupId;
  /** Undefined if the group has no leader, or the leader is too old to report its members. */
  readonly members: readonly Member[] | undefined;
  /** The reports of all replicas, the leader's first. */
  readonly reports: readonly GroupReport[];
}

export interface ClusterState {
  readonly clusterId: string;
  readonly processes: ReadonlyMap<NodeId, ClusterProcess>;
  readonly groups: readonly ClusterGroup[];
  readonly lastOperation: OperationRecord | undefined;
}

export function clusterStateOf({ processes: reports, groups, directory }: HostSurvey): ClusterState {
  const entries = new Map(directory?.entries.map((entry) => [entry.id, entry]));
  const members = new Set(
    groups.filter(isRunning).flatMap(({ voters, learners }) => [...voters, ...learners]),
  );
  // An endpoint that was never added does not belong to the cluster, unless there is no cluster yet.
  const isBlank = entries.size === 0 && members.size === 0;
  const processes = new Map<NodeId, ClusterProcess>();
  for (const [id, entry] of entries)
    processes.set(id, { entry, address: entry.address, isUp: false, isFull: false });
  for (const { id, address, zone, metrics } of reports) {
    const isUp = metrics !== undefined;
    if (!entries.has(id) && !members.has(id) && !(isBlank && isUp)) continue;
    const entry = entries.get(id) ?? firstEntry(id, address);
    processes.set(id, {
      entry: isUp ? { ...entry, zone } : entry,
      address,
      metrics,
      isUp,
      isFull: metrics?.outOfSpace === true,
    });
  }
  return {
    clusterId: reports.find(({ metrics }) => metrics !== undefined)?.metrics?.clusterId ?? "",
    processes,
    groups: [...Map.groupBy(groups, ({ id }) => id)].map(([id, some]) => groupOf(id, some)),
    lastOperation: directory?.operation,
  };
}

function groupOf(id: GroupId, reports: readonly GroupReport[]): ClusterGroup {
  const [leader] = reports
    .filter((report) => isRunning(report) && report.leaderId === report.processId)
    .sort((a, b) => Number(b.term - a.term));
  if (leader === undefined || leader.members.length === 0) return { id, members: undefined, reports };
  return { id, members: leader.members, reports: [leader, ...reports.filter((report) => report !== leader)] };
}

/** Names a process in a request, so that no other one that has its address serves it. */
export function recipientOf(processId: NodeId, metrics: Partial<IdentifiedNode> | undefined): Recipient {
  const { clusterId = "", identity } = metrics ?? {};
  return create(RecipientSchema, { clusterId, processId, folders: identity?.folders ?? "" });
}

export function canReceive({ processes }: ClusterState, id: NodeId): boolean {
  const process = processes.get(id);
  return process?.entry.state === ProcessState.ACTIVE && process.isUp && !process.isFull;
}

/** Returns the processes that do not respond, and are not on their way out of the cluster. */
export function silentProcesses({ processes }: ClusterState): NodeId[] {
  return [...processes].flatMap(([id, { entry, isUp }]) =>
    entry.state === ProcessState.ACTIVE && !isUp ? id : [],
  );
}

/** Whether a replica has received nothing yet, not even its members. */
export function isEmpty(report: GroupReport): boolean {
  return isRunning(report) && report.voters.length === 0 && report.commit === 0n;
}

/** Returns the processes that have left, if this is group 0. Its data cannot be deleted, so it cannot return, even if they are added again. */
export function leftGroup0({ id, members, reports }: ClusterGroup): NodeId[] {
  if (id !== 0n) return [];
  const hasLeft = ({ processId, state }: GroupReport): boolean =>
    members?.every((member) => member.id !== processId) ?? state === GroupState.REMOVED;
  return reports
    .filter((report) => isClosedGroup0(report) || (hasLeft(report) && !isEmpty(report)))
    .map(({ processId }) => processId);
}

/**
 * Returns the processes that still hold the data of a replica that was removed from the group. A replica that began with other
 * members or another state is not included: it may hold the only copy of its data.
 */
export function leftoversOf(group: ClusterGroup): NodeId[] {
  return group.id === 0n ? [] : obsoleteReplicasOf(group);
}

/** Returns the processes that run another group with this id, as after two splits that chose the same one. */
export function separateReplicasOf({ reports: [leader, ...others] }: ClusterGroup): NodeId[] {
  return others
    .filter((report) => isRunning(report) && report.commit > BOOTSTRAP_INDEX)
    .filter(({ bootstrapId }) => bootstrapId !== NO_BOOTSTRAP_ID && bootstrapId !== leader?.bootstrapId)
    .map(({ processId }) => processId);
}

/** Returns the groups of which a process holds data that may still be needed, or undefined if it does not respond. */
export function groupsKeptBy({ processes, groups }: ClusterState, id: NodeId): GroupId[] | undefined {
  if (processes.get(id)?.isUp !== true) return undefined;
  return groups
    .filter(({ reports }) => reports.some((report) => report.processId === id && !isEmpty(report)))
    .filter((group) => !obsoleteReplicasOf(group).includes(id))
    .map((group) => group.id);
}

function obsoleteReplicasOf({ members, reports: [leader, ...others] }: ClusterGroup): NodeId[] {
  if (members === undefined) return [];
  return others
    .filter(({ processId }) => members.every((member) => member.id !== processId))
    .filter(({ state, damaged, voters, bootstrapId }) => {
      if (state === GroupState.FAILED) return damaged;
      if (voters.length === 0) return state === GroupState.REMOVED;
      return bootstrapId === leader?.bootstrapId;
    })
    .map(({ processId }) => processId);
}
