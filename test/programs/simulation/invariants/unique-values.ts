// A value that must be unique is never given to two clients, even by a cluster restored from a backup.

import type { Invariant } from "../observation.js";

export const uniqueValues: Invariant =
  ({ lineage: { issued } }) =>
  (observation) => {
    if (observation.type !== "issued") return undefined;
    const { what } = observation;
    if (issued.has(what)) return `${what} was given to two clients`;
    issued.add(what);
    return undefined;
  };
