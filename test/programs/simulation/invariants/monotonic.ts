// A node's term, commit index and applied index never decrease while it runs, and it never restarts in a term before its last
// vote. Its commit index never exceeds its last index.

import type { Invariant } from "../observation.js";

interface Reached {
  run: number;
  term: bigint;
  commit: bigint;
  applied: bigint;
}

export const monotonic: Invariant = () => {
  const reached = new Map<bigint, Reached>();
  const votedIn = new Map<bigint, bigint>();
  return (observation) => {
    if (observation.type === "voted") {
      votedIn.set(observation.run.id, observation.term);
      return undefined;
    }
    if (observation.type === "started") {
      const { run, hardState } = observation;
      const before = votedIn.get(run.id) ?? 0n;
      if (hardState.term < before) {
        return `node ${run.id} starts in term ${hardState.term}; it had voted in term ${before}`;
      }
      return undefined;
    }
    if (observation.type !== "status") return undefined;
    const { run, status } = observation;
    const { term, commit, applied, lastIndex } = status;
    if (commit > lastIndex) return `node ${run.id} has committed ${commit}, but its log ends at ${lastIndex}`;
    const before = reached.get(run.id);
    reached.set(run.id, { run: run.number, term, commit, applied });
    if (before === undefined || before.run !== run.number) return undefined;
    if (term < before.term) return `the term of node ${run.id} went back from ${before.term} to ${term}`;
    if (commit < before.commit)
      return `the commit index of node ${run.id} went back from ${before.commit} to ${commit}`;
    if (applied < before.applied)
      return `node ${run.id} has applied ${applied}, but had applied ${before.applied} before`;
    return undefined;
  };
};
