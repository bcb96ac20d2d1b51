// Converts a membership to its protobuf message.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { type Membership as MembershipMessage, MembershipSchema } from "../../../gen/service_pb.js";
import { isJoint, isVoter, type Membership, memberIds } from "../../../raft/runtime/membership/membership.js";

/** Lists the members by id. An unknown address is empty. */
export function membershipMessage(membership: Membership): MembershipMessage {
  const members = memberIds(membership).map((id) => ({
    id,
    address: membership.addresses.get(id) ?? "",
    learner: !isVoter(membership, id),
  }));
  const message: MessageInitShape<typeof MembershipSchema> = {
    members,
    index: membership.index,
    joint: isJoint(membership),
  };
  return create(MembershipSchema, message);
}
