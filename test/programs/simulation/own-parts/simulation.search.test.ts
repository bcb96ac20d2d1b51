// Runs some seeds of nodes with a user's own parts. `npm run simulate -- --theme own-parts` searches further.

import { execFile } from "node:child_process";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { missingEffects } from "../effects.js";
import { oncePerSeed } from "../once-per-seed.js";
import { KEYED_WRITES_MUTANTS, OWN_PARTS_MUTANTS } from "./mutants.js";
import { KEYED_WRITES_THEME, OWN_PARTS_EFFECTS, simulateOwnParts } from "./simulation.js";

/** The rarest effects occur under one seed in 12 to 24. */
const SEEDS = Array.from({ length: 90 }, (_, at) => at + 1);
const KEYED_SEEDS = SEEDS.slice(0, 15);
const SCRIPT = fileURLToPath(new URL("../../../../scripts/simulate.mjs", import.meta.url));

const runOf = oncePerSeed(simulateOwnParts);

test.each(SEEDS)("nodes keep their promises to a user's parts under the faults of seed %i", async (seed) => {
  const { violation, lines } = await runOf(seed);
  expect(violation, lines.join("\n")).toBeUndefined();
});

test("every fault and operation takes effect under some seed", async () => {
  expect(await missingEffects(OWN_PARTS_EFFECTS, runOf, SEEDS.length)).toEqual([]);
});

test("the seed determines the trace", async () => {
  expect((await simulateOwnParts(1)).traceHash).toBe((await runOf(1)).traceHash);
});

test.each(KEYED_SEEDS)("a key is applied once under the faults of seed %i", async (seed) => {
  const { violation, lines } = await simulateOwnParts(seed, 60, KEYED_WRITES_THEME);
  expect(violation, lines.join("\n")).toBeUndefined();
});

test.each([
  ["own parts", OWN_PARTS_MUTANTS, SEEDS],
  ["keyed writes", KEYED_WRITES_MUTANTS, KEYED_SEEDS],
] as const)("these seeds find each planted mistake of %s", async (name, mutants, seeds) => {
  const args = [SCRIPT, "--mutants", `${name}:`, "--seeds", `${seeds.length}`];
  const { stdout } = await promisify(execFile)(process.execPath, args);
  const findings = stdout.match(/(?<=\d \| ).+(?= \|$)/gm);
  expect(findings).toEqual(mutants.map(({ breaks }) => breaks));
});
