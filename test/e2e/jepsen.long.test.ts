// Kills, pauses, partitions and reconfigures real processes under client load. The history must be
// linearizable, no acknowledged write may be lost, and watches must see every change once and in order. Needs Linux, where /proc
// shows which node opened a connection. `npm run test:jepsen` runs longer, with any seed.

import { expect, test } from "vitest";
import { runOnce } from "../programs/jepsen/run.js";
import { canFindOwners } from "../programs/jepsen/socket-owner.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { MAIN } from "./support.js";

const { JEPSEN_SEED, JEPSEN_SECONDS } = process.env;
/** An even seed runs a database. */
const SEEDS = JEPSEN_SEED === undefined ? [1, 2] : [Number(JEPSEN_SEED)];
const secondsOf = (seed: number): number => Number(JEPSEN_SECONDS ?? (seed % 2 === 0 ? 25 : 60));
/** A follower's read takes another path among three voters than among five (decision 0056). */
const sizeOf = (seed: number): number => (seed % 2 === 0 ? 3 : 5);
const RECOVERY_MS = 240_000;

test.skipIf(!canFindOwners()).each(SEEDS)(
  "a cluster of real processes stays linearizable under faults (seed %i)",
  async (seed) => {
    const story: string[] = [];
    const report = await runOnce({
      seed,
      seconds: secondsOf(seed),
      size: sizeOf(seed),
      main: MAIN,
      dir: temporaryFolder(),
      log: (line) => story.push(line),
    });
    expect(report.problems, `seed ${seed}:\n${story.join("\n")}`).toEqual([]);
    expect(report.acknowledged, JSON.stringify(report, null, 1)).toBeGreaterThan(0);
  },
  Math.max(...SEEDS.map(secondsOf)) * 1_000 + RECOVERY_MS,
);
