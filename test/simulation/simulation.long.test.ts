// Runs the simulator on a fixed set of seeds.

import { test } from "vitest";
import { builtSimulator, expectInvariantsHold, SEED_TIMEOUT_MS } from "./built-simulator.js";

/** The first five seeds, plus those that once found a bug. `npm run simulate` searches further. */
const SEEDS = [1, 2, 3, 4, 5, 150, 342, 506, 102_266];

const simulator = builtSimulator();

test.each(SEEDS)(
  "seed %i violates no safety property, and recovers once its faults are healed",
  async (seed) => {
    await expectInvariantsHold(simulator(), seed);
  },
  SEED_TIMEOUT_MS,
);

test.each([
  ["missed initial states", [1, 2]],
  ["other initial members", [1, 2]],
  ["moving replicas", [1, 2]],
  ["splitting groups", [1, 2]],
  ["fast failovers", [1]],
  ["fetched states", [1]],
])(
  "a group violates no safety property with %s",
  async (theme, seeds) => {
    for (const seed of seeds) await expectInvariantsHold(simulator(), seed, theme);
  },
  SEED_TIMEOUT_MS,
);
