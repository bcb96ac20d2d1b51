// The process of the crash model: `crash-main FOLDER FIRST_SEED SEEDS quick|thorough`. It stops at the first problem, and prints a `CrashReport`.

import assert from "node:assert/strict";
import { writeSync } from "node:fs";
import { Random } from "../../../../src/testing/time/random.js";
import { Journal } from "../power-cut.js";
import { CrashJudge } from "./crash-judge.js";
import { type CrashCounts, CrashRun } from "./crash-run.js";
import { Evictions } from "./evictions.js";
import { EFFORTS } from "./tears.js";

export interface CrashReport {
  readonly problem: string | undefined;
  readonly counts: CrashCounts & CrashJudge["counts"];
}

const [folder = "", first, seeds, effort] = process.argv.slice(2);
const { SHIM_DIR: dir, SHIM_JOURNAL: journalFile } = process.env;
assert(dir !== undefined && journalFile !== undefined, "the crash model needs disk-shim.c");

const journal = new Journal(journalFile);
const judge = new CrashJudge(folder, effort === "quick" ? EFFORTS.quick : EFFORTS.thorough);
const evictions = new Evictions(dir);
const counts: CrashCounts = {
  powerCuts: 0,
  kills: 0,
  failedFlushes: 0,
  evictedPages: 0,
  crashesWithinStarts: 0,
  stops: 0,
  fileCompactions: 0,
};
let problem: string | undefined;
for (let seed = Number(first); seed < Number(first) + Number(seeds) && problem === undefined; seed += 1) {
  const run = new CrashRun({
    dir,
    journal,
    judge,
    evictions,
    counts,
    random: new Random(seed),
    hasGroups: seed % 2 === 0,
  });
  await run.run().catch((error: unknown) => {
    problem = `seed ${seed}, step ${run.step}: ${error instanceof Error ? error.stack : error}`;
  });
}
const report: CrashReport = { problem, counts: { ...counts, ...judge.counts } };
writeSync(1, JSON.stringify(report));
// After a problem, a log is still open.
process.exit(0);
