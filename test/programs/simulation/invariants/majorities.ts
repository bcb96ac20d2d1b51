// Computes majorities independently of the code under test.

import type { NodeId } from "../../../../src/raft/core/types.js";

/** Any set is a majority of zero voters, such as the outgoing half of a non-joint membership. */
function isMajority(voters: readonly NodeId[], side: ReadonlySet<NodeId>): boolean {
  return voters.length === 0 || voters.filter((id) => side.has(id)).length * 2 > voters.length;
}

export function isMajorityOfBoth(
  halves: { readonly voters: readonly NodeId[]; readonly votersOutgoing: readonly NodeId[] },
  side: ReadonlySet<NodeId>,
): boolean {
  return isMajority(halves.voters, side) && isMajority(halves.votersOutgoing, side);
}
