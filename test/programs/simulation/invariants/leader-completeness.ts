// Every leader has all entries committed in earlier terms (paper §5.4).

import type { Invariant } from "../observation.js";

export const leaderCompleteness: Invariant = (ledger) => (observation) => {
  if (observation.type !== "becameLeader") return undefined;
  const { run, term, firstIndex, lastIndex, termAt } = observation;
  for (const [index, decision] of ledger.decisions) {
    if (index < firstIndex || decision.knownInTerm >= term) continue;
    if (index > lastIndex) {
      return `leader ${run.id} of term ${term} lacks entry ${index}, committed in term ${decision.knownInTerm}`;
    }
    if (termAt(index) !== decision.term) {
      return `leader ${run.id} of term ${term} has entry ${index}/${termAt(index)}, but ${index}/${decision.term} was committed`;
    }
  }
  return undefined;
};
