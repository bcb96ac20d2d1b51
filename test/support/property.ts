// Property tests always run the same cases, unless PROPERTY_SEED or PROPERTY_RUNS is set. PROPERTY_FACTOR multiplies the number
// of runs (`npm run test:properties`). On failure, fast-check prints the seed and the smallest counterexample.

import * as fc from "fast-check";

const DEFAULT_SEED = 4_321;
const DEFAULT_RUNS = 1_000;

fc.configureGlobal({
  ...fc.readConfigureGlobal(),
  // Without this, an array with a maximum of 60 elements gets about 10, too few steps to expose a bug.
  defaultSizeToMaxWhenMaxSpecified: true,
  // A property without settings would draw a random seed.
  seed: propertyRuns().seed,
});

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
  if (!Number.isSafeInteger(value)) throw new Error(`${variable} must be an integer, got "${text}"`);
  return value;
}
