// The leader's side of joining: it adds a newcomer, an empty node that asks to join, as a learner. If a silent member has the
// newcomer's address, that member is taken to have lost its data folder, and the same change removes it.

import type { NodeDescription } from "../../gen/raftnode/discovery_pb.js";
import type { NodeId } from "../../raft/core/types.js";
import { MAX_MEMBERS } from "../../raft/runtime/bootstrap/initialize.js";
import type { CallOptions } from "../../raft/runtime/calls/calls.js";
import { isMember, type Membership, memberIds } from "../../raft/runtime/membership/membership.js";
import { type MembershipStep, refused } from "../../raft/runtime/membership/membership-change.js";
import type { WithInternals } from "../../raft/runtime/node-internals.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import { notLeader } from "../../raft/runtime/requests/request-errors.js";
import type { Logger } from "../../util/logger.js";
import { isSameAddress } from "../../util/same-address.js";
import type { MemberAddress } from "../services/membership/reachability.js";

export interface AdmissionOptions {
  readonly node: Pick<RaftNode, "isLeader" | "leaderId" | "membership" | "changeMembership"> &
    WithInternals<"isActive" | "hasRemoved" | "confirmMajority">;
  /** Rejects unless the node with the given id responds at the address, and can read the cluster's log. */
  readonly requireReachable: (member: MemberAddress, call: CallOptions) => Promise<void>;
  readonly logger: Logger;
}

/**
 * Does nothing if the newcomer is a member already. The runtime refuses a change while another one is pending.
 * @throws RaftNodeError `notLeader`, `membershipRefused`, or any other error of `RaftNode.readIndex` or `changeMembership`
 */
export async function admit(
  { node, requireReachable, logger }: AdmissionOptions,
  { id, address, addresses }: NodeDescription,
  call: CallOptions,
): Promise<void> {
  if (!node.isLeader) throw notLeader(node.leaderId);
  if (isMember(node.membership, id)) return;
  if (node.internals.hasRemoved(id)) throw refused("it was removed; to add it again, delete its data folder");
  // A wrong DNS record may have led the newcomer here, although it belongs to another cluster with the same cluster id.
  if (addresses.every((listed) => memberAt(node.membership, listed) === undefined))
    throw refused("none of its addresses is that of a member; correct them, or the cluster id");
  await requireReachable({ id, address }, call);
  // A change that is proposed without a majority stays in the log. It would be committed when the missing members return with
  // their folders, and would remove one of them. `isActive` cannot rule that out: it stays true for a while after a member stops.
  await node.internals.confirmMajority(call);
  const predecessor = memberAt(node.membership, address);
  const steps: MembershipStep[] = [{ type: "addLearner", id, address }];
  if (predecessor !== undefined) {
    if (node.internals.isActive(predecessor))
      throw refused(
        `member ${predecessor} advertises the same address, and still responds; if that lasts, stop one of them`,
      );
    steps.push({ type: "remove", id: predecessor });
  } else if (memberIds(node.membership).length >= MAX_MEMBERS) {
    throw refused(`the cluster already has ${MAX_MEMBERS} members`);
  }
  await node.changeMembership(steps, call);
  const fields = { peer: id.toString(), address };
  if (predecessor === undefined) logger.info(fields, "added a new node as a learner");
  else
    logger.warn(
      { ...fields, removed: predecessor.toString() },
      "a member has lost its data folder: removed it, and added the empty node at its address as a learner",
    );
}

function memberAt({ addresses }: Membership, address: string): NodeId | undefined {
  return [...addresses].find(([, used]) => isSameAddress(used, address))?.[0];
}
