// A short run of the search that plays an operator. `npm run test:operator` runs longer, with any seed. The search replaces the
// clocks of its process, so it runs in one of its own.

import { existsSync, statfsSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { beforeAll, expect, test } from "vitest";
import { TestProcess } from "../../support/test-process.js";

const PROGRAM = fileURLToPath(new URL("../../../scripts/test-program.mjs", import.meta.url));
/** The even seeds run databases. Seeds 8 and 9 begin with a sole voter. */
const SEEDS = [1, 2, 3, 4, 5, 6, 7, 8, 9];
const REGRESSIONS = [
  [
    "a node catches up although all other members of its sleeping group were replaced while it was down",
    796746862,
  ],
  ["the advice replaces two lost nodes although a new node has the address of one", 536173802],
  ["doctor passes although an outdated replica of group 0 names removed nodes", 1030778657],
  ["the advice frees a follower that has missed the move of its leader", 1047],
  ["the advice completes the interrupted move of a sole voter with learners", 138],
  ["the advice leads to a stopped node that no other node knows", 1225],
] as const;
/** It is below the test's own timeout, so that a failure shows the search's output. */
const TIMEOUT_MS = 350_000;
/** The search cuts no power, and its clock stands still during a flush, so a real disk would only cost time. */
const MEMORY = "/dev/shm";

let search: TestProcess;

/** In a container, the folder may be so small that the nodes would take their disks for full. */
function hasRoomIn(folder: string): boolean {
  if (!existsSync(folder)) return false;
  const { bavail, bsize } = statfsSync(folder);
  return bavail * bsize > 2 ** 32;
}

// The seeds share a process, so that the code is compiled once.
beforeAll(() => {
  const seeds = [...SEEDS, ...REGRESSIONS.map(([, seed]) => seed)];
  const args = [PROGRAM, "operator", ...seeds.map((seed) => `--seed=${seed}`)];
  search = new TestProcess(process.execPath, args, { env: hasRoomIn(MEMORY) ? { TMPDIR: MEMORY } : {} });
  return () => search.kill();
});

async function outcomeOf(seed: number): Promise<string | undefined> {
  try {
    return (await search.says(new RegExp(`^seed ${seed}: (.*)\\n`, "m"), TIMEOUT_MS))[1];
  } catch (error) {
    // Otherwise each later seed would wait for the one that hangs.
    await search.kill();
    throw error;
  }
}

test.each(SEEDS)(
  "no command loses a write or misses its goal, and the advice leads to a healthy cluster (seed %i)",
  async (seed) => {
    expect(await outcomeOf(seed), search.stdout).toMatch(/^ok, 12 steps, [1-9]\d* acknowledged writes$/);
  },
);

test.each(REGRESSIONS)("%s", async (_, seed) => {
  expect(await outcomeOf(seed), search.stdout).toMatch(/^ok,/);
});
