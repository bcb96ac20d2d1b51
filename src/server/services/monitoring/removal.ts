// Tells from a node's status whether it was removed, as opposed to not added yet.

import { isMember, wasRemoved } from "../../../raft/runtime/membership/membership.js";
import type { NodeStatus } from "../../../raft/runtime/status/status.js";

/** A node that was down during its removal hears of it from a peer, so its own membership still contains it. */
export function isRemoved({ id, member, membership }: NodeStatus): boolean {
  return !member && (isMember(membership, id) || wasRemoved(membership, id));
}
