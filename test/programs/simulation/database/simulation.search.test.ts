// Runs the first seeds of the simulated database. `npm run simulate -- --theme databases` searches further.

import { expect, test } from "vitest";
import { builtSimulator } from "../built-simulator.js";
import { missingEffects } from "../effects.js";
import { oncePerSeed } from "../once-per-seed.js";
import { DATABASE_EFFECTS } from "./observed-world.js";
import { VIEWS_THEME } from "./simulation.js";
import { VIEW_EFFECTS } from "./views/viewers.js";

const SEEDS = Array.from({ length: 24 }, (_, at) => at + 1);
const VIEW_SEEDS = SEEDS.slice(0, 6);

const simulator = builtSimulator();
const runOf = oncePerSeed((seed: number) => simulator().simulateDatabase(seed));
const runWithViewsOf = oncePerSeed((seed: number) => simulator().simulateDatabase(seed, 60, VIEWS_THEME));

test.each(SEEDS)("the commands of a database are serializable under the faults of seed %i", async (seed) => {
  const { violation, lines } = await runOf(seed);
  expect(violation, lines.join("\n")).toBeUndefined();
});

test("every fault and operation takes effect under some seed", async () => {
  expect(await missingEffects(DATABASE_EFFECTS, runOf)).toEqual([]);
});

test.each(VIEW_SEEDS)("views show only states of the database under the faults of seed %i", async (seed) => {
  const { violation, lines } = await runWithViewsOf(seed);
  expect(violation, lines.join("\n")).toBeUndefined();
});

test("every kind of load and update of a view occurs under some seed", async () => {
  expect(await missingEffects(VIEW_EFFECTS, runWithViewsOf)).toEqual([]);
});
