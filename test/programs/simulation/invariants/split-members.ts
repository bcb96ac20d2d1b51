// On every member, a group created by a split starts at the split's index, with its parent's voters and learners as of the split command. A joint
// configuration is treated as if it had been left.

import { sortedIds } from "../../../../src/raft/core/types.js";
import type { Membership } from "../../../../src/raft/runtime/membership/membership.js";
import type { Invariant } from "../observation.js";

export const splitMembers: Invariant = () => {
  let expected: string | undefined;
  let firstIndex = 0n;
  return (observation) => {
    if (observation.type === "splitOff") {
      expected = describe(observation.parent);
      firstIndex = observation.index;
    }
    if (observation.type !== "membership" || expected === undefined) return undefined;
    const { run, membership } = observation;
    if (membership.index > 0n && membership.index < firstIndex)
      return `node ${run.id} began at index ${membership.index}, before the split at ${firstIndex}`;
    if (membership.index !== firstIndex || describe(membership) === expected) return undefined;
    return `node ${run.id} began with ${describe(membership)}, but the parent had ${expected}`;
  };
};

function describe({ voters, learners, learnersNext }: Membership): string {
  return `voters [${voters.join()}] and learners [${sortedIds([...learners, ...learnersNext]).join()}]`;
}
