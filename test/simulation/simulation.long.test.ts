// Runs the simulator on a fixed set of seeds.

import { test } from "vitest";
import { builtSimulator, expectPromisesKept, SEED_TIMEOUT_MS } from "./built-simulator.js";

/** The first twenty seeds, plus those that once found a bug. */
const SEEDS = [...Array.from({ length: 20 }, (_, at) => at + 1), 150, 342, 506, 102_266];

const simulator = builtSimulator();

test.each(SEEDS)(
  "seed %i violates no safety property, and recovers once its faults are healed",
  async (seed) => {
    await expectPromisesKept(simulator(), seed);
  },
  SEED_TIMEOUT_MS,
);

test.each(["missed initial states", "other initial members", "moving replicas", "splitting groups"])(
  "a group violates no safety property with %s",
  async (theme) => {
    for (const seed of [1, 2]) await expectPromisesKept(simulator(), seed, theme);
  },
  SEED_TIMEOUT_MS,
);

test.each(["fast failovers", "fetched states"])(
  "a group violates no safety property during %s",
  async (theme) => {
    await expectPromisesKept(simulator(), 1, theme);
  },
  SEED_TIMEOUT_MS,
);
