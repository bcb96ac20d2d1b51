// Runs random storms over whole clusters of RawNodes for a range of seeds. See test/support/storm.ts.

import { expect } from "vitest";
import { Storm } from "../../../support/storm.js";

const EVENTS = Number(process.env["STORM_EVENTS"] ?? 3_000);
/** A single storm, as when a failure is repeated, may be a quiet one. */
const MIN_SEEDS_FOR_AVERAGES = 5;

/** Runs one deterministic storm per seed, and expects no broken invariant and a recovery. */
export function expectRecovery(firstSeed: number, seeds: number): void {
  const seen = { elections: 0, commits: 0, reads: 0, crashes: 0, confChanges: 0, snapshots: 0 };
  for (let seed = firstSeed; seed < firstSeed + seeds; seed += 1) {
    const storm = new Storm({ seed, events: EVENTS });
    storm.run(EVENTS);
    storm.heal();
    for (const what of Object.keys(seen) as (keyof typeof seen)[]) seen[what] += storm.seen[what];
  }
  if (seeds < MIN_SEEDS_FOR_AVERAGES) return;
  // A storm in which little happens proves little.
  expect(seen.elections).toBeGreaterThan(seeds * 3);
  expect(seen.commits).toBeGreaterThan(seeds * 30);
  expect(seen.reads).toBeGreaterThan(seeds * 5);
  expect(seen.confChanges).toBeGreaterThan(seeds);
  expect(seen.snapshots).toBeGreaterThan(seeds / 4);
}
