// A linearizable read sees every write acknowledged before it began (thesis §6.4). A read with a staleness bound sees every write
// acknowledged at least that long before.

import type { Invariant } from "../observation.js";

export const noStaleRead: Invariant = () => (observation) => {
  if (observation.type !== "read") return undefined;
  const { run, revision, floor } = observation;
  if (revision >= floor) return undefined;
  return `node ${run.id} served a read at revision ${revision}, but had to see the acknowledged revision ${floor}`;
};
