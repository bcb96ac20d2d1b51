// Computes the steps from the current membership to a target membership.

import { isSameAddress } from "../../../util/same-address.js";
import type { NodeId } from "../../core/types.js";
import { invalid } from "../errors.js";
import { isJoint, isMember, isVoter, type Membership, memberIds } from "./membership.js";
import {
  type MembershipChange,
  type MembershipStep,
  refused,
  refusedWhileJoint,
} from "./membership-change.js";

/** A member of the target membership, as passed to `NodeInternals.changeMembershipTo`. */
export interface TargetMember {
  readonly id: NodeId;
  /** Required for a new member. If absent or empty, an existing member keeps its address. */
  readonly address?: string | undefined;
  /** Whether the member is a learner. Default false. */
  readonly learner?: boolean | undefined;
}

/**
 * Returns all differences as one change, which is empty if there are none. Members that are not listed are removed.
 * @throws RaftNodeError `invalidArgument` for an invalid target; `membershipRefused` during joint consensus and, without `force`,
 *   for a new voter that is not a learner yet, because its log is empty.
 */
export function stepsTo(
  target: readonly TargetMember[],
  membership: Membership,
  force: boolean,
): MembershipChange {
  if (isJoint(membership)) throw refusedWhileJoint();
  const ids = new Set(target.map(({ id }) => id));
  if (ids.size < target.length) throw invalid("a node may appear only once among the members");
  if (target.every(({ learner }) => learner === true)) throw invalid("a group needs at least one voter");
  const steps: MembershipStep[] = [];
  for (const member of target) {
    const step = stepOf(member, membership);
    if (step?.type === "addVoter" && !force) {
      throw refused(
        `node ${step.id} would become a voter with an empty log: add it as a learner first and promote it when it ` +
          "has caught up, or force it",
      );
    }
    if (step !== undefined) steps.push(step);
  }
  for (const id of memberIds(membership)) if (!ids.has(id)) steps.push({ type: "remove", id });
  return steps;
}

function stepOf(member: TargetMember, membership: Membership): MembershipStep | undefined {
  const { id, learner = false } = member;
  const address = newAddress(member, membership);
  if (!isMember(membership, id)) {
    if (address === undefined) throw invalid(`node ${id} is new and needs an address, host:port`);
    return { type: learner ? "addLearner" : "addVoter", id, address };
  }
  if (isVoter(membership, id) === learner) return { type: learner ? "demote" : "promote", id, address };
  return address === undefined ? undefined : { type: "updateAddress", id, address };
}

function newAddress({ id, address = "" }: TargetMember, membership: Membership): string | undefined {
  return address === "" || isSameAddress(address, membership.addresses.get(id)) ? undefined : address;
}
