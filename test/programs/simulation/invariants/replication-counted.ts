// If a leader counts an entry as replicated on a peer, the same entry is on that peer's disk, unless the peer has moved to a
// later term (paper §5.3).

import type { Invariant } from "../observation.js";

export const replicationCounted: Invariant = () => (observation) => {
  if (observation.type !== "counted" || observation.isHeld) return undefined;
  const { run, term, peer, index } = observation;
  return `leader ${run.id} of term ${term} counts entry ${index} as replicated on node ${peer}, whose disk does not hold it`;
};
