// On every member, a group created by a split starts with its parent's voters and learners as of the split command. A joint
// configuration is treated as if it had been left.

import { sortedIds } from "../../../../src/raft/core/types.js";
import { BOOTSTRAP_INDEX, type Membership } from "../../../../src/raft/runtime/membership/membership.js";
import type { Invariant } from "../observation.js";

export const splitMembers: Invariant = () => {
  let expected: string | undefined;
  return (observation) => {
    if (observation.type === "splitOff") expected = describe(observation.parent);
    if (observation.type !== "membership" || expected === undefined) return undefined;
    const { run, membership } = observation;
    if (membership.index !== BOOTSTRAP_INDEX || describe(membership) === expected) return undefined;
    return `node ${run.id} began with ${describe(membership)}, but the parent had ${expected}`;
  };
};

function describe({ voters, learners, learnersNext }: Membership): string {
  return `voters [${voters.join()}] and learners [${sortedIds([...learners, ...learnersNext]).join()}]`;
}
