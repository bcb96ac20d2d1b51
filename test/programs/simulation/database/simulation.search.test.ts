// Runs the first seeds of the simulated database. `npm run simulate -- --theme databases` searches further.

import { expect, test } from "vitest";
import { builtSimulator } from "../built-simulator.js";

const SEEDS = Array.from({ length: 24 }, (_, at) => at + 1);

const simulator = builtSimulator();

test.each(SEEDS)("the commands of a database are serializable under the faults of seed %i", async (seed) => {
  const { violation, lines } = await simulator().simulateDatabase(seed);
  expect(violation, lines.join("\n")).toBeUndefined();
});
