// Runs the first seeds of the simulated leases. `npm run simulate -- --theme leases` searches further.

import { expect, test } from "vitest";
import { builtSimulator } from "../../built-simulator.js";
import { missingEffects } from "../../effects.js";
import { oncePerSeed } from "../../once-per-seed.js";
import { LEASE_EFFECTS } from "./simulation.js";

const SEEDS = Array.from({ length: 12 }, (_, at) => at + 1);

const simulator = builtSimulator();
const runOf = oncePerSeed((seed: number) => simulator().simulateLeases(seed));

test.each(SEEDS)("no lease expires while it is held under the faults of seed %i", async (seed) => {
  const { violation, lines } = await runOf(seed);
  expect(violation, lines.join("\n")).toBeUndefined();
});

test("every fault and every ending of a lease occurs under some seed", async () => {
  expect(await missingEffects(LEASE_EFFECTS, runOf)).toEqual([]);
});

test("the seed determines the trace of the leases", async () => {
  const { traceHash } = await runOf(1);
  expect((await simulator().simulateLeases(1)).traceHash).toBe(traceHash);
});
