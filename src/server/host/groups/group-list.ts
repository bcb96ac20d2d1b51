// Lists the groups of one or several processes in pages, ordered by id.

import { create } from "@bufbuild/protobuf";
import {
  type GroupReport,
  GroupReportSchema,
  GroupState,
  type GroupsRequest,
} from "../../../gen/raftnode/host_pb.js";
import { type Member, MemberSchema } from "../../../gen/raftnode/metrics_pb.js";
import { type NodeId, sortedIds } from "../../../raft/core/types.js";
import { remedyOf } from "../../../raft/remedies/remedy.js";
import { differs } from "../../../raft/runtime/comparison/standing.js";
import { describeFault, isDamage, StorageFault } from "../../../raft/storage/storage-fault.js";
import { roleOf } from "../../group-zero.js";
import { agreementMessage } from "../../services/state-comparison.js";
import type { GroupView } from "./group-view.js";
import { isSplitFailure } from "./split.js";

export interface GroupPage {
  readonly groups: readonly GroupReport[];
  /** The id at which the next page starts, or 0 if this is the last page. */
  readonly nextId: bigint;
}

const MAX_GROUPS = 1_000;

const STATES: Readonly<Record<GroupView["state"], GroupState>> = {
  opening: GroupState.OPENING,
  running: GroupState.RUNNING,
  failed: GroupState.FAILED,
  removed: GroupState.REMOVED,
};

/** Returns the maximum number of groups in a page. */
export function pageSize({ limit }: Pick<GroupsRequest, "limit">): number {
  return limit === 0 ? MAX_GROUPS : Math.min(limit, MAX_GROUPS);
}

/** @param groups the groups of process `self`, ordered by id */
export function pageOfGroups(
  self: NodeId,
  groups: readonly GroupView[],
  request: Pick<GroupsRequest, "fromId" | "limit" | "unhealthy">,
): GroupPage {
  const wanted = groups.filter(({ id }) => id >= request.fromId);
  const shown = request.unhealthy ? wanted.filter(isUnhealthy) : wanted;
  const most = pageSize(request);
  return {
    groups: shown.slice(0, most).map((group) => reportOf(self, group)),
    nextId: shown[most]?.id ?? 0n,
  };
}

/** Merges pages from several processes that start at the same id. The result has all reports for each group that it includes. */
export function mergePages(pages: readonly GroupPage[], most: number): GroupPage {
  // Groups beyond the end of any page may lack a report.
  const [end] = sortedIds(pages.flatMap(({ nextId }) => (nextId === 0n ? [] : nextId)));
  const reports = pages.flatMap(({ groups }) => groups);
  const ids = sortedIds(new Set(reports.map(({ id }) => id))).filter((id) => end === undefined || id < end);
  const nextId = ids[most] ?? end ?? 0n;
  const groups = reports
    .filter(({ id }) => nextId === 0n || id < nextId)
    .sort((a, b) => Number(a.id - b.id) || Number(a.processId - b.processId));
  return { groups, nextId };
}

/** Whether the group needs an operator's attention. */
export function isUnhealthy({
  id,
  state,
  leaderId,
  impairment,
  stuck,
  agreement,
  mismatchedPeers,
}: GroupView): boolean {
  // The data of group 0 cannot be deleted, so it stays on a process that has left the group.
  if (roleOf(id).isPermanent && state === "removed") return false;
  if (state === "running" && stuck !== undefined) return true;
  if (impairment !== undefined || differs(agreement) || mismatchedPeers.length > 0) return true;
  return state === "failed" || state === "removed" || (state === "running" && leaderId === undefined);
}

function membersOf({ voters, learners, addresses }: GroupView): Member[] {
  return [...voters, ...learners].map((id) =>
    create(MemberSchema, { id, address: addresses.get(id) ?? "", learner: learners.includes(id) }),
  );
}

function reportOf(processId: NodeId, group: GroupView): GroupReport {
  const { id, term, commit, applied } = group;
  return create(GroupReportSchema, {
    id,
    processId,
    term,
    commit,
    applied,
    state: STATES[group.state],
    // The error of a removed replica is worded for a node with a single group, which must not start again.
    problem: group.state === "removed" ? "" : (group.error?.message ?? ""),
    ...(group.state !== "removed" &&
      group.error instanceof StorageFault && {
        problemDetail: { problem: describeFault(group.error), remedy: remedyOf(group.error)?.name ?? "" },
      }),
    impairment: group.impairment?.message ?? "",
    stuck: group.stuck?.message,
    impairmentDetail: group.impairment?.detail,
    heldIndex: group.impairment?.index ?? 0n,
    ...(group.agreement && { agreement: agreementMessage(group.agreement) }),
    members: group.isLeader || group.leaderId === undefined ? membersOf(group) : [],
    damaged: isDamage(group.error),
    splitFailed: isSplitFailure(group.error),
    leaderId: group.leaderId ?? 0n,
    asleep: group.isAsleep,
    voters: [...group.voters],
    votersOutgoing: [...(group.votersOutgoing ?? [])],
    learners: [...group.learners],
    snapshotReceivers: [...group.snapshotReceivers],
    bootstrapId: group.bootstrapId ?? 0n,
    mismatchedPeers: [...group.mismatchedPeers],
  });
}
