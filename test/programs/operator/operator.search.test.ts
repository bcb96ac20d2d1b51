// A short run of the search that plays an operator. `npm run test:operator` runs longer, with any seed. The search replaces the
// clocks of its process, so it runs in one of its own.

import { fileURLToPath } from "node:url";
import { expect, onTestFinished, test } from "vitest";
import { TestProcess } from "../../support/test-process.js";

const PROGRAM = fileURLToPath(new URL("../../../scripts/test-program.mjs", import.meta.url));
/** The even seeds run databases. Seeds 8 and 9 begin with a sole voter. */
const SEEDS = 9;
/** The seeds share a process, so that the code is compiled once. Each has its own deadline, which ends a hang early. */
const SEED_TIMEOUT_MS = 360_000;

test(
  "no command loses a write or misses its goal, and the advice leads to a healthy cluster",
  async () => {
    const search = new TestProcess(process.execPath, [PROGRAM, "operator", "--seed=1", `--seeds=${SEEDS}`]);
    onTestFinished(() => search.kill());
    for (let seed = 1; seed <= SEEDS; seed += 1) {
      const [, outcome] = await search.says(new RegExp(`^seed ${seed}: (.*)\\n`, "m"), SEED_TIMEOUT_MS);
      expect(outcome, search.stdout).toMatch(/^ok, 12 steps, [1-9]\d* acknowledged writes$/);
    }
    await search.says(/, 0 failed$/m);
  },
  SEEDS * SEED_TIMEOUT_MS,
);
