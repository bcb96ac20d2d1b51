// A leader only appends to its log (paper §5.3).

import type { Invariant } from "../observation.js";

export const leaderAppendOnly: Invariant = () => (observation) => {
  if (observation.type !== "appended" || observation.leadsTerm === undefined) return undefined;
  const { run, leadsTerm, entries, snapshotIndex, lastIndexBefore } = observation;
  if (snapshotIndex !== undefined)
    return `leader ${run.id} of term ${leadsTerm} replaced its log with a snapshot`;
  const first = entries[0];
  // Entries that the node received as a follower in an earlier term may only be written now.
  if (first === undefined || first.term < leadsTerm || first.index > lastIndexBefore) return undefined;
  return `leader ${run.id} of term ${leadsTerm} overwrote entry ${first.index}; its log ended at ${lastIndexBefore}`;
};
