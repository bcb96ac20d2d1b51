// The commands of a restored cluster have higher indexes and terms than those of all earlier clusters, whichever backup it began with.

import { maxOf } from "../../../../src/raft/core/types.js";
import type { Invariant } from "../observation.js";

export const growingNumbers: Invariant = ({ lineage }) => {
  const earlier = lineage.reached;
  return (observation) => {
    if (observation.type !== "applied") return undefined;
    const { run, index, term } = observation;
    lineage.reached = { index: maxOf(lineage.reached.index, index), term: maxOf(lineage.reached.term, term) };
    if (index > earlier.index && term > earlier.term) return undefined;
    return `node ${run.id} applied ${index}/${term}, but an earlier cluster has reached ${earlier.index}/${earlier.term}`;
  };
};
