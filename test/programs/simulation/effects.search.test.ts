// Tests that every fault of the simulator reaches the nodes, and that every operation can succeed.

import { expect, test } from "vitest";
import { builtSimulator, expectInvariantsHold } from "./built-simulator.js";
import { EFFECTS_OF_THEMES, missingEffects } from "./effects.js";

const simulator = builtSimulator();

test.each(EFFECTS_OF_THEMES)('the theme "%s" has its effects', async (theme, effects) => {
  expect(await missingEffects(effects, (seed) => expectInvariantsHold(simulator(), seed, theme))).toEqual([]);
});
