// Runs some seeds of the simulated pods. `npm run simulate -- --theme pods` searches further.

import { expect, test } from "vitest";
import { missingEffects } from "../effects.js";
import { oncePerSeed } from "../once-per-seed.js";
import { PODS_EFFECTS, simulatePods } from "./simulation.js";

const SEEDS = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12];

const runOf = oncePerSeed(simulatePods);

test.each(SEEDS)("pods keep one cluster under the faults of seed %i", async (seed) => {
  const { violation, lines } = await runOf(seed);
  expect(violation, lines.join("\n")).toBeUndefined();
});

test("every fault and operation takes effect under some seed", async () => {
  expect(await missingEffects(PODS_EFFECTS, runOf)).toEqual([]);
});
