// Runs the crash model, and checks that it finds planted mistakes. CRASH_MODEL_FIRST is the first seed, and CRASH_MODEL_SEEDS their number.

import { afterAll, expect, test } from "vitest";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { buildShim, NO_SHIM } from "../power-cut.js";
import { runCrashModel } from "./crash-model.js";
import { MISTAKES } from "./mistakes.js";

const FIRST = Number(process.env["CRASH_MODEL_FIRST"] ?? 1);
const SEEDS = Number(process.env["CRASH_MODEL_SEEDS"] ?? 2);
/** The search ends with its first finding, which few mistakes delay beyond the third seed. */
const SEEDS_FOR_A_MISTAKE = 40;

const shim = buildShim(temporaryFolder(afterAll));

test(`no crash loses an acknowledged write, with ${SEEDS} seeds from ${FIRST} on`, async ({ skip }) => {
  if (shim === undefined) return skip(NO_SHIM);
  const { problem, counts } = await runCrashModel({ shim, first: FIRST, seeds: SEEDS, effort: "thorough" });
  expect(problem).toBeUndefined();
  // Guards against a model in which no power cut ever takes a meta page.
  expect(counts.lostBatches, JSON.stringify(counts)).toBeGreaterThan(0);
});

test.for(MISTAKES)("the crash model finds a loss if $name", async (mistake, { skip }) => {
  if (shim === undefined) return skip(NO_SHIM);
  const { problem } = await runCrashModel({
    shim,
    first: 2,
    seeds: SEEDS_FOR_A_MISTAKE,
    effort: "quick",
    mistake,
  });
  // Any other error would come from a broken patch.
  expect(problem).toMatch(/^seed \d+, step \d+: (AssertionError|StorageFault)/);
});
