// Turns a recovery request into the new memberships for one data folder: for a single group, or for all groups of a process.

import { create, equals } from "@bufbuild/protobuf";
import { ConfStateSchema } from "../../gen/eraftpb_pb.js";
import { type MembershipRecord, MembershipRecordSchema } from "../../gen/records/raft_pb.js";
import type { SurvivorReport } from "../../gen/records/recovery_pb.js";
import type { EntryId } from "../../raft/core/log/raft-log.js";
import { newConfState } from "../../raft/core/messages.js";
import { type GroupId, type LogIndex, type NodeId, sortedIds } from "../../raft/core/types.js";
import { remedy } from "../../raft/remedies/remedy.js";
import {
  addressList,
  addressMap,
  fromRecord,
  isJoint,
  isMember,
  type Membership,
  memberIds,
} from "../../raft/runtime/membership/membership.js";
import { clockProblem } from "../../raft/runtime/snapshots/jump-clock.js";
import { StorageFault } from "../../raft/storage/storage-fault.js";
import type { MembershipRewrite, RewriteTarget } from "../../raft/storage/tools/membership-rewrite.js";
import { namedNodes, planRecovery, recordOf } from "./plan-recovery.js";
import { RecoveryError, refusal, usage } from "./recovery-error.js";
import { parseReports, reportOf, requireAllNodes } from "./survivor-report.js";

type Addresses = ReadonlyMap<NodeId, string>;

export interface RecoveryRequest extends JumpRequest {
  readonly group: GroupId | undefined;
  readonly lost: readonly NodeId[] | undefined;
  readonly survivors: readonly string[] | undefined;
  readonly members: Addresses | undefined;
  readonly address: string | undefined;
  readonly newClusterId: string | undefined;
  readonly reuseClusterId: boolean;
}

/** `memberships` holds only those that change, so a finished recovery leaves nothing to do. */
export interface FolderPlan extends RewriteTarget {
  /** Set if only one group is concerned: its id, and the membership changes in its log. */
  readonly single?: { readonly group: GroupId; readonly membershipEntries: readonly LogIndex[] };
  readonly lost: readonly NodeId[];
  readonly survivors: readonly NodeId[];
  readonly unrecoverable: readonly GroupId[];
}

/** @throws RecoveryError, or StorageFault if the only group concerned is missing or damaged */
export async function planFolder(folder: MembershipRewrite, request: RecoveryRequest): Promise<FolderPlan> {
  const hasSurvivors = request.lost !== undefined || request.survivors !== undefined;
  if (request.group !== undefined && hasSurvivors)
    throw usage("lost and survivors apply to all groups: omit them, or omit the group");
  if (request.members !== undefined && request.address !== undefined)
    throw usage("give the address of this node in members, or omit members");
  const isSingle = request.group !== undefined || (folder.loaded.groups.size === 1 && !hasSurvivors);
  const plan = isSingle ? await planGroup(folder, request) : planProcess(folder, request);
  const changed = [...withJumps(folder, plan, request)].filter(
    ([group, after]) => !equals(MembershipRecordSchema, folder.logOf(group).membership, after),
  );
  return { ...plan, memberships: new Map(changed) };
}

/**
 * Whether the folder may be a copy, such as a snapshot of a volume. Even a majority of those can lack writes. Copies get a new cluster id,
 * unless the operator declares the former nodes gone. If the cluster has only this node, that can only mean the original of this folder.
 */
export function mayBeCopy(
  { identity }: MembershipRewrite,
  { clusterId, lost, survivors }: FolderPlan,
  { reuseClusterId, group }: Pick<RecoveryRequest, "reuseClusterId" | "group">,
): boolean {
  const isOnlyNode = group === undefined && lost.length === 0 && survivors.length === 1;
  return clusterId !== identity.clusterId || (reuseClusterId && isOnlyNode);
}

/** Returns the addresses that a request gives to the survivors. */
export function newAddresses(
  { members, address }: Pick<RecoveryRequest, "members" | "address">,
  nodeId: NodeId,
): Addresses {
  return members ?? new Map(address === undefined ? [] : [[nodeId, address]]);
}

/** The operator has chosen the survivors of this group. */
async function planGroup(folder: MembershipRewrite, request: RecoveryRequest): Promise<FolderPlan> {
  const { group = 0n } = request;
  const { nodeId, clusterId } = folder.identity;
  const membershipEntries = await folder.membershipEntries(group);
  const { membership, extent } = folder.logOf(group);
  const before = fromRecord(membership);
  if (before.voters.length === 0) throw neverMember(nodeId);
  const members =
    request.members ?? new Map([[nodeId, request.address ?? before.addresses.get(nodeId) ?? ""]]);
  requireAddresses(members);
  if (!members.has(nodeId)) {
    throw new RecoveryError(
      "inconsistent",
      `the new members lack node ${nodeId} itself: add it, or omit the members to continue with this node alone`,
    );
  }
  const voters = sortedIds(members.keys());
  const isAlone = voters.length === 1;
  const confState = newConfState({ voters: [...voters] });
  const isDone =
    equals(ConfStateSchema, confState, membership.confState ?? newConfState()) &&
    voters.every((id) => members.get(id) === before.addresses.get(id)) &&
    membershipEntries.every((index) => index <= membership.index);
  if (!isAlone && !isDone) requireSafeVoters(before, voters, membershipEntries);
  const after = create(MembershipRecordSchema, {
    confState,
    // A sole survivor must not apply any membership change that is still in its log.
    index: isAlone ? extent.last : membership.index,
    addresses: addressList(members),
    bootstrapId: membership.bootstrapId,
  });
  return {
    clusterId: request.newClusterId ?? clusterId,
    memberships: new Map([[group, isDone ? membership : after]]),
    tombstones: [],
    single: { group, membershipEntries },
    lost: memberIds(before).filter((id) => !members.has(id)),
    survivors: voters,
    unrecoverable: [],
  };
}

/** Without reports, no survivor knows which log is the newest, or which membership changes the others have applied. */
function requireSafeVoters(
  before: Membership,
  voters: readonly NodeId[],
  membershipEntries: readonly LogIndex[],
): void {
  const lost = before.voters.filter((id) => !voters.includes(id));
  const refuse = (problem: string): never => {
    throw refusal(
      "inconsistent",
      problem,
      remedy(
        "recoverFromReports",
        memberIds(before).filter((id) => !voters.includes(id)),
        voters,
      ),
    );
  };
  if (membershipEntries.length > 0) {
    refuse(
      `the log still holds membership changes (entries ${membershipEntries.join(", ")}), which survivors with different logs would apply differently`,
    );
  }
  const majorityOf = (ids: readonly NodeId[]): number => Math.floor(ids.length / 2) + 1;
  // At least this many of the new voters have an acknowledged write, if any has it. Every majority must include one of them.
  const holders = isJoint(before) ? 1 : Math.max(1, majorityOf(before.voters) - lost.length);
  if (holders + majorityOf(voters) <= voters.length)
    refuse(
      `a majority of the nodes ${voters.join(", ")} could elect a leader that lacks acknowledged writes`,
    );
}

function planProcess(folder: MembershipRewrite, request: RecoveryRequest): FolderPlan {
  const own = reportOf(folder);
  const { members, address, survivors, newClusterId: clusterId = own.clusterId } = request;
  if (request.lost === undefined && survivors === undefined && members !== undefined)
    return planMove(own, members, clusterId);
  if (address !== undefined && survivors !== undefined)
    throw usage("all survivors must learn of a new address: give it in members instead");
  const reports = survivors === undefined ? [own] : parseReports(survivors, [own.clusterId, clusterId]);
  const reported = reports.find(({ nodeId }) => nodeId === own.nodeId);
  if (reported === undefined) throw usage(`the survivors lack the report of node ${own.nodeId} itself`);
  if (reports.every(({ replicas, damagedGroups }) => replicas.length + damagedGroups.length === 0))
    throw neverMember(own.nodeId);
  const lost = request.lost ?? (survivors === undefined ? allOtherNodes(own) : []);
  requireAllNodes(reports, lost);
  const { groups, unrecoverable } = planRecovery(reports);
  requireCurrent(own, reported, (group) => groups.has(group));
  const addresses = newAddresses(request, own.nodeId);
  const memberships = own.replicas.map((replica): [GroupId, MembershipRecord] => {
    const before = recordOf(replica);
    const recovered = groups.get(replica.groupId)?.membership;
    if (recovered === undefined) return [replica.groupId, withAddresses(before, addresses)];
    const { bootstrapId, jumpTerm } = before;
    const after = withAddresses({ ...recovered, bootstrapId, jumpTerm }, addresses);
    requireAddresses(addressMap(after.addresses));
    return [replica.groupId, after];
  });
  const tombstones = [...groups].flatMap(([group, { withoutReplica }]) =>
    withoutReplica.includes(own.nodeId) && !folder.loaded.removed.has(group) ? group : [],
  );
  return {
    clusterId,
    memberships: new Map(memberships),
    tombstones,
    lost: sortedIds(new Set(lost)),
    survivors: sortedIds(reports.map(({ nodeId }) => nodeId)),
    unrecoverable,
  };
}

/** No node is lost, so every group keeps its voters and learners. */
function planMove({ nodeId, replicas }: SurvivorReport, members: Addresses, clusterId: string): FolderPlan {
  const current = replicas.filter((replica) => isMember(fromRecord(recordOf(replica)), nodeId));
  const missing = namedNodes(current).filter((id) => !members.has(id));
  if (missing.length > 0) {
    throw usage(
      `the members lack node ${missing.join(", ")}: list every node, or name those that are permanently lost (--lost)`,
    );
  }
  return {
    clusterId,
    memberships: new Map(current.map((each) => [each.groupId, withAddresses(recordOf(each), members)])),
    tombstones: [],
    lost: [],
    survivors: sortedIds(members.keys()),
    unrecoverable: [],
  };
}

/** If all groups have the same voters, they have lost their majority together. Otherwise some may still have one. */
function allOtherNodes({ nodeId, replicas }: SurvivorReport): readonly NodeId[] {
  const others = namedNodes(replicas).filter((id) => id !== nodeId);
  const voterLists = new Set(replicas.map((replica) => fromRecord(recordOf(replica)).voters.join()));
  if (voterLists.size <= 1) return others;
  throw usage(
    `the groups of node ${nodeId} have different voters, so some may still have a majority: say which of the nodes ${others.join(", ")} are permanently lost (--lost)`,
  );
}

/** A node that ran after its report may have a newer log than the one that the others chose. */
function requireCurrent(
  own: SurvivorReport,
  reported: SurvivorReport,
  isRecovered: (group: GroupId) => boolean,
): void {
  const logEnds = ({ replicas }: SurvivorReport): string =>
    replicas
      .filter(({ groupId }) => isRecovered(groupId))
      .map(({ groupId, lastTerm, lastIndex }) => `${groupId} ${lastTerm} ${lastIndex}`)
      .join();
  if (logEnds(own) === logEnds(reported)) return;
  throw new RecoveryError(
    "inconsistent",
    `the log of node ${own.nodeId} has changed since its report: stop all survivors, create their reports again, and repeat the recovery on each`,
  );
}

function withAddresses(record: MembershipRecord, addresses: Addresses): MembershipRecord {
  const known = addressMap(record.addresses);
  const moved = memberIds(fromRecord(record)).filter((id) => addresses.has(id));
  for (const id of moved) known.set(id, addresses.get(id) ?? "");
  return moved.length === 0 ? record : { ...record, addresses: addressList(known) };
}

function requireAddresses(members: Addresses): void {
  for (const [id, address] of members) {
    if (address === "") throw usage(`the address of node ${id} is not known: give --address host:port`);
  }
}

function neverMember(nodeId: NodeId): RecoveryError {
  return new RecoveryError(
    "neverMember",
    `node ${nodeId} never belonged to a cluster: there is nothing to recover`,
  );
}

interface JumpRequest {
  readonly keepIndex: boolean;
  /** Whether the folder is known to be an old copy. */
  readonly isOutdated: boolean;
}

/**
 * Decides which groups of a folder must skip the indexes of lost writes. Their memberships carry that, so it is written atomically with
 * the recovery, and their next leader does it (`IndexJump`). Returns the planned memberships, and then those of the other groups, with
 * the jumps that are due.
 */
function withJumps(
  folder: MembershipRewrite,
  plan: FolderPlan,
  request: RecoveryRequest,
): ReadonlyMap<GroupId, MembershipRecord> {
  const { keepIndex, isOutdated } = request;
  const isCopy = mayBeCopy(folder, plan, request);
  const memberships = new Map(plan.memberships);
  for (const [group, log] of folder.loaded.groups) {
    if (log instanceof StorageFault) continue;
    const before = log.membership;
    const { pendingJumps: planned = 0, ...after } = memberships.get(group) ?? before;
    if ((after.confState?.voters.length ?? 0) === 0) continue;
    const missed = before.pendingJumps ?? 0;
    const isNew = isCopy || (plan.lost.length > 0 && hasNewMembers(before, after));
    // A repeated recovery must keep a jump that has not happened yet.
    const isDue = !keepIndex && (isNew || isOutdated || planned > 0 || missed > 0);
    // The term of an interrupted jump is already that of the clock, and says nothing about the index.
    if (isDue) requireClock({ index: missed > 0 ? 0n : log.extent.last, term: log.hardState.term });
    memberships.set(group, isDue ? { ...after, pendingJumps: Math.max(planned, missed, 1) } : after);
  }
  return memberships;
}

function requireClock(reached: EntryId): void {
  const problem = clockProblem(reached, Date.now());
  if (problem !== undefined) throw usage(problem);
}

function hasNewMembers(before: MembershipRecord, after: MembershipRecord): boolean {
  // A survivor that lags may have had the recovered members all along.
  if (after.recovered === true && before.recovered !== true) return true;
  return !equals(ConfStateSchema, before.confState ?? newConfState(), after.confState ?? newConfState());
}
