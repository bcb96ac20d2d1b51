// Decides how each group continues after processes are permanently lost. The result depends only on the survivors' reports, so
// every survivor computes the same one. See docs/internals/decisions/0030.

import { create } from "@bufbuild/protobuf";
import { type MembershipRecord, MembershipRecordSchema } from "../../gen/records/raft_pb.js";
import type { SurvivingReplica, SurvivorReport } from "../../gen/records/recovery_pb.js";
import { newConfState } from "../../raft/core/messages.js";
import { type GroupId, type NodeId, sortedIds } from "../../raft/core/types.js";
import { hasInitialState } from "../../raft/runtime/bootstrap/bootstrap-id.js";
import {
  fromRecord,
  isMember,
  isVoter,
  type Membership,
  memberIds,
} from "../../raft/runtime/membership/membership.js";

/** The new membership of a group that has lost its majority. */
export interface RecoveredGroup {
  /** Every surviving replica gets this membership, also one that is no longer a member. */
  readonly membership: MembershipRecord;
  /** Former members that survive without a replica. They must not create one when they apply an earlier split. */
  readonly withoutReplica: readonly NodeId[];
}

export interface ClusterRecovery {
  /** A group that is not listed here or in `unrecoverable` still has a majority. */
  readonly groups: ReadonlyMap<GroupId, RecoveredGroup>;
  /** Groups of which only damaged replicas survive. */
  readonly unrecoverable: readonly GroupId[];
}

interface Replica extends Pick<SurvivingReplica, "lastTerm" | "lastIndex"> {
  readonly nodeId: NodeId;
  readonly record: MembershipRecord;
  readonly membership: Membership;
}

/** @param reports one from every survivor; all other processes count as lost */
export function planRecovery(reports: readonly SurvivorReport[]): ClusterRecovery {
  const unable = new Map(
    reports.map(({ nodeId, damagedGroups, deletedGroups }) => [
      nodeId,
      new Set([...damagedGroups, ...deletedGroups]),
    ]),
  );
  const byGroup = replicasByGroup(reports);
  const groups = new Map<GroupId, RecoveredGroup>();
  for (const [groupId, replicas] of byGroup) {
    // A member that has no replica yet creates one when it is asked for its vote.
    const canVote = (id: NodeId): boolean => unable.get(id)?.has(groupId) === false;
    const current = withNewestMembership(replicas);
    const hasQuorum = hasMajority(current.membership, canVote);
    if (hasQuorum && current.record.recovered !== true) continue;
    const membership = hasQuorum ? current.record : recoveredMembership(replicas, current.membership);
    const withoutReplica = memberIds(current.membership).filter(
      (id) => groupId !== 0n && canVote(id) && replicas.every(({ nodeId }) => nodeId !== id),
    );
    groups.set(groupId, { membership, withoutReplica: hasQuorum ? [] : withoutReplica });
  }
  const damaged = new Set(reports.flatMap(({ damagedGroups }) => damagedGroups));
  return { groups, unrecoverable: sortedIds(damaged).filter((id) => !byGroup.has(id)) };
}

/** Returns the processes that the reported memberships name. */
export function namedNodes(replicas: readonly SurvivingReplica[]): readonly NodeId[] {
  return sortedIds(new Set(replicas.flatMap((replica) => memberIds(fromRecord(recordOf(replica))))));
}

/** Returns the processes in the newest membership of each group. A replica that was removed long ago names others too. */
export function currentMembers(reports: readonly SurvivorReport[]): readonly NodeId[] {
  const groups = [...replicasByGroup(reports).values()];
  return sortedIds(
    new Set(groups.flatMap((replicas) => memberIds(withNewestMembership(replicas).membership))),
  );
}

function withNewestMembership(replicas: readonly Replica[]): Replica {
  return best(replicas, ({ record }) => [record.index, record.recovered === true]);
}

export function recordOf({ membership }: SurvivingReplica): MembershipRecord {
  return membership ?? create(MembershipRecordSchema);
}

function replicasByGroup(reports: readonly SurvivorReport[]): ReadonlyMap<GroupId, readonly Replica[]> {
  const groups = new Map<GroupId, Replica[]>();
  for (const { nodeId, replicas } of reports) {
    for (const replica of replicas) {
      const { groupId, lastTerm, lastIndex } = replica;
      const record = recordOf(replica);
      const others = groups.get(groupId) ?? [];
      groups.set(groupId, [
        ...others,
        { nodeId, lastTerm, lastIndex, record, membership: fromRecord(record) },
      ]);
    }
  }
  return groups;
}

export function hasMajority(
  { voters, votersOutgoing }: Membership,
  canVote: (id: NodeId) => boolean,
): boolean {
  return [voters, votersOutgoing].every(
    (ids) => ids.length === 0 || ids.filter(canVote).length > ids.length / 2,
  );
}

/**
 * The newest log must be part of every majority, so that none of its entries is replaced. That allows one more voter; any other
 * surviving member becomes a learner.
 */
function recoveredMembership(replicas: readonly Replica[], current: Membership): MembershipRecord {
  const rank = ({ nodeId, lastTerm, lastIndex, record }: Replica): Rank => [
    lastTerm,
    lastIndex,
    hasInitialState(record.bootstrapId ?? 0n),
    isVoter(current, nodeId),
  ];
  const newest = best(replicas, rank);
  const others = replicas.filter((other) => other !== newest && isMember(current, other.nodeId));
  const peers = others.filter(
    ({ nodeId, record }) => isVoter(current, nodeId) && record.bootstrapId === newest.record.bootstrapId,
  );
  const voters = peers.length === 0 ? [newest] : [newest, best(peers, rank)];
  const idsOf = (some: readonly Replica[]): NodeId[] => [...sortedIds(some.map(({ nodeId }) => nodeId))];
  const addresses = new Map([...newest.membership.addresses, ...current.addresses]);
  return create(MembershipRecordSchema, {
    confState: newConfState({
      voters: idsOf(voters),
      learners: idsOf(others.filter((other) => !voters.includes(other))),
    }),
    // No survivor applies a membership change that is still in this log.
    index: newest.lastIndex,
    addresses: idsOf([newest, ...others]).map((id) => ({ id, address: addresses.get(id) ?? "" })),
    recovered: true,
  });
}

type Rank = readonly (bigint | boolean)[];

/** Returns the replica with the highest rank, compared field by field. The lower node id breaks a tie. */
function best(replicas: readonly Replica[], rank: (replica: Replica) => Rank): Replica {
  return replicas.reduce((a, b) => {
    const first = rank(a);
    const second = rank(b);
    const at = first.findIndex((value, field) => value !== second[field]);
    if (at < 0) return a.nodeId < b.nodeId ? a : b;
    return BigInt(first[at] ?? 0) > BigInt(second[at] ?? 0) ? a : b;
  });
}
