// Runs some seeds of the simulated pods. `npm run simulate -- --theme pods` searches further.

import { execFile } from "node:child_process";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { missingEffects } from "../effects.js";
import { oncePerSeed } from "../once-per-seed.js";
import { PODS_EFFECTS, simulatePods } from "./simulation.js";

const SEEDS = Array.from({ length: 20 }, (_, at) => at + 1);
/** A removed folder that no leader has reached joins again. */
const EMPTY_RETURN_SEED = 794_679_758;
/** The founder waits for a member that is no longer deployed. */
const AWAITED_MEMBER_SEED = 448_573_132;
const SCRIPT = fileURLToPath(new URL("../../../../scripts/simulate.mjs", import.meta.url));

const runOf = oncePerSeed(simulatePods);

test.each([...SEEDS, EMPTY_RETURN_SEED, AWAITED_MEMBER_SEED])(
  "pods keep one cluster under the faults of seed %i",
  async (seed) => {
    const { violation, lines } = await runOf(seed);
    expect(violation, lines.join("\n")).toBeUndefined();
  },
);

test("every fault and operation takes effect under some seed", async () => {
  expect(await missingEffects(PODS_EFFECTS, runOf)).toEqual([]);
});

test("these seeds find each planted mistake in the forming of a cluster", async () => {
  const args = [SCRIPT, "--mutants", "pods: forming", "--seeds", `${SEEDS.length}`];
  const { stdout } = await promisify(execFile)(process.execPath, args);
  expect(stdout.match(/(?<=\d \| ).+(?= \|$)/gm)).toEqual([
    "only one cluster commits",
    "a majority serves after a power cut",
    "a majority serves after a power cut",
  ]);
});
