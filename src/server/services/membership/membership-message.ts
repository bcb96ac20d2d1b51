// Converts a membership to its protobuf message.

import { create } from "@bufbuild/protobuf";
import { type Membership as MembershipMessage, MembershipSchema } from "../../../gen/raftnode/metrics_pb.js";
import type { NodeId } from "../../../raft/core/types.js";
import { isJoint, isVoter, type Membership, memberIds } from "../../../raft/runtime/membership/membership.js";

/** Lists the members by id. An unknown address is empty. */
export function listMembers(membership: Membership): { id: NodeId; address: string; learner: boolean }[] {
  return memberIds(membership).map((id) => ({
    id,
    address: membership.addresses.get(id) ?? "",
    learner: !isVoter(membership, id),
  }));
}

export function membershipMessage(membership: Membership): MembershipMessage {
  const members = listMembers(membership);
  const { index, voters, votersOutgoing } = membership;
  const joint = isJoint(membership);
  const halves = joint && { votersIncoming: [...voters], votersOutgoing: [...votersOutgoing] };
  return create(MembershipSchema, { members, index, joint, ...halves });
}

/**
 * Returns the membership without the recorded addresses, for the clients of a node that may run on a copied folder.
 * @param own the address to give for this node, if any
 */
export function withoutAddresses(
  membership: Membership,
  id: NodeId,
  own: string | undefined,
): MembershipMessage {
  const addresses = new Map(own === undefined ? [] : [[id, own]]);
  // A client keeps the list with the highest index, so this one does not replace a complete one.
  const index = addresses.size < membership.addresses.size ? 0n : membership.index;
  return membershipMessage({ ...membership, addresses, index });
}
