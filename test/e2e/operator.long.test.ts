// A short run of the search that plays an operator. `npm run test:operator` runs longer, with any seed. The search replaces the
// clocks of its process, so it runs in one of its own.

import { execFile } from "node:child_process";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";

const PROGRAM = fileURLToPath(new URL("../../scripts/test-program.mjs", import.meta.url));
const PASSED = /^1 seeds from \d+, 12 steps, [1-9]\d* acknowledged writes, 0 failed$/m;

function search(seed: number, signal: AbortSignal): Promise<string> {
  const args = [PROGRAM, "operator", "--seed", `${seed}`];
  return new Promise((resolve) =>
    execFile(process.execPath, args, { signal }, (_, stdout, stderr) => resolve(stdout + stderr)),
  );
}

// The even seeds run databases. Seeds 8 and 9 begin with a sole voter.
test.for([1, 2, 3, 4, 5, 6, 7, 8, 9])(
  "no command loses a write or misses its goal, and the advice leads to a healthy cluster (seed %i)",
  { timeout: 900_000 },
  async (seed, { signal }) => {
    expect(await search(seed, signal)).toMatch(PASSED);
  },
);
