// A group that is split off begins with the voters and learners that its parent has at the command, on every member. A joint
// configuration counts as left.

import { sortedIds } from "../../../src/core/types.js";
import { BOOTSTRAP_INDEX, type Membership } from "../../../src/node/membership/membership.js";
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
