// How property tests run: always the same cases, unless PROPERTY_SEED or PROPERTY_RUNS says otherwise. With PROPERTY_FACTOR each runs
// so many times as often (`npm run test:properties`). fast-check prints the seed and the smallest counterexample of a failure.

import fc from "fast-check";

// Otherwise an array with at most 60 elements has some 10: too few steps for a history in which something goes wrong.
fc.configureGlobal({ ...fc.readConfigureGlobal(), defaultSizeToMaxWhenMaxSpecified: true });

const DEFAULT_SEED = 4_321;
const DEFAULT_RUNS = 1_000;

export interface PropertyRuns {
  readonly seed: number;
  readonly numRuns: number;
}

export function propertyRuns(runs = DEFAULT_RUNS): PropertyRuns {
  const seed = numberFrom("PROPERTY_SEED", DEFAULT_SEED);
  return { seed, numRuns: numberFrom("PROPERTY_RUNS", runs * numberFrom("PROPERTY_FACTOR", 1)) };
}

function numberFrom(variable: string, fallback: number): number {
  const text = process.env[variable];
  if (text === undefined || text === "") return fallback;
  const value = Number(text);
  if (!Number.isSafeInteger(value)) throw new Error(`${variable} must be a whole number, is "${text}"`);
  return value;
}
