// Decides which groups of a folder must skip the indexes of lost writes. Their memberships carry that, so it is written atomically with
// the recovery, and their next leader does it (`IndexJump`).

import { equals } from "@bufbuild/protobuf";
import { ConfStateSchema } from "../../gen/eraftpb_pb.js";
import type { MembershipRecord } from "../../gen/records/raft_pb.js";
import { newConfState } from "../../raft/core/messages.js";
import type { GroupId, NodeId } from "../../raft/core/types.js";
import { StorageFault } from "../../raft/storage/storage-fault.js";
import type { MembershipRewrite, RewriteTarget } from "../../raft/storage/tools/membership-rewrite.js";

export interface JumpRequest {
  readonly restoredBefore: number;
  readonly keepIndex: boolean;
  /** Whether the folder is known to be an old copy. */
  readonly isOutdated: boolean;
}

/** Returns the planned memberships, and then those of the other groups, with the jumps that are due. */
export function withJumps(
  folder: MembershipRewrite,
  plan: RewriteTarget & { readonly lost: readonly NodeId[] },
  { restoredBefore, keepIndex, isOutdated }: JumpRequest,
): ReadonlyMap<GroupId, MembershipRecord> {
  // Folders that get a new cluster id may be copies, such as snapshots of volumes. Even a majority of those can lack writes.
  const mayBeCopy = isOutdated || plan.clusterId !== folder.identity.clusterId;
  const memberships = new Map(plan.memberships);
  for (const [group, log] of folder.loaded.groups) {
    if (log instanceof StorageFault) continue;
    const before = log.membership;
    const { pendingJumps: planned = 0, ...after } = memberships.get(group) ?? before;
    if ((after.confState?.voters.length ?? 0) === 0) continue;
    // A repeated recovery changes no members, and must keep a jump that has not happened yet.
    const pending = Math.max(planned, before.pendingJumps ?? 0);
    const isDue = pending > 0 || mayBeCopy || (plan.lost.length > 0 && hasNewMembers(before, after));
    const pendingJumps = Math.max(pending, restoredBefore + 1);
    memberships.set(group, isDue && !keepIndex ? { ...after, pendingJumps } : after);
  }
  return memberships;
}

function hasNewMembers(before: MembershipRecord, after: MembershipRecord): boolean {
  // A survivor that lags may have had the recovered members all along.
  if (after.recovered === true && before.recovered !== true) return true;
  return !equals(ConfStateSchema, before.confState ?? newConfState(), after.confState ?? newConfState());
}
