// A value that must be unique is never given to two clients, even by a cluster restored from a backup.

import type { Invariant } from "../observation.js";

export const givenOnce: Invariant =
  ({ given }) =>
  (observation) => {
    if (observation.type !== "given") return undefined;
    const { what } = observation;
    if (given.has(what)) return `${what} was given to two clients`;
    given.add(what);
    return undefined;
  };
