// A node's disk holds its log up to the index that it considers persisted.

import type { Invariant } from "../observation.js";

export const persistedPositions: Invariant = () => (observation) => {
  if (observation.type !== "persisted" || observation.isHeld) return undefined;
  const { run, index } = observation;
  return `node ${run.id} considers its log persisted up to ${index}, which its disk does not hold`;
};
