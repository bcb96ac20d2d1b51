// A short run of the search that plays an operator. `npm run test:operator` runs longer, with any seed. The search replaces the
// clocks of its process, so it runs in one of its own.

import { execFile } from "node:child_process";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";

const PROGRAM = fileURLToPath(new URL("../../scripts/test-program.mjs", import.meta.url));

test("no command loses a write or misses its goal, and the advice leads to a healthy cluster", async ({
  signal,
}) => {
  const args = [PROGRAM, "operator", "--seed", "1", "--seeds", "6"];
  const printed = await new Promise<string>((resolve) =>
    execFile(process.execPath, args, { signal }, (_, stdout, stderr) => resolve(stdout + stderr)),
  );
  expect(printed).toMatch(/^6 seeds from 1, 72 steps, [1-9]\d* acknowledged writes, 0 failed$/m);
}, 900_000);
