// Runs a few quick seeds of the simulator. The long tests run more, some of which take twenty times as long.

import { test } from "vitest";
import { builtSimulator, expectInvariantsHold } from "./built-simulator.js";

const simulator = builtSimulator();

test.each([1, 2, 5])(
  "seed %i violates no safety property, and recovers once its faults are healed",
  async (seed) => {
    await expectInvariantsHold(simulator(), seed);
  },
);
