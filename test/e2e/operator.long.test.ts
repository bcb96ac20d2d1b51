// A short run of the search that plays an operator. `npm run test:operator` runs longer, with any seed. The search replaces the
// clocks of its process, so it runs in one of its own.

import { execFile } from "node:child_process";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";

const PROGRAM = fileURLToPath(new URL("../../scripts/test-program.mjs", import.meta.url));
const PASSED = /^3 seeds from \d+, 36 steps, [1-9]\d* acknowledged writes, 0 failed$/m;

/** Several seeds share a process, because the first one spends much of its time on loading and compiling. */
function searchFrom(seed: number, signal: AbortSignal): Promise<string> {
  const args = [PROGRAM, "operator", "--seed", `${seed}`, "--seeds", "3"];
  return new Promise((resolve) =>
    execFile(process.execPath, args, { signal }, (_, stdout, stderr) => resolve(stdout + stderr)),
  );
}

// The even seeds run databases. Seeds 8 and 9 begin with a sole voter.
test.for([1, 4, 7])(
  "no command loses a write or misses its goal, and the advice leads to a healthy cluster (three seeds from %i)",
  async (seed, { signal }) => {
    expect(await searchFrom(seed, signal)).toMatch(PASSED);
  },
);
