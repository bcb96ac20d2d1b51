// Kills, pauses, partitions and reconfigures five real processes for a minute under client load. The history must be
// linearizable, no acknowledged write may be lost, and watches must see every change once and in order. Needs Linux, where /proc
// shows which node opened a connection. `npm run test:jepsen` runs longer, with any seed.

import { expect, test } from "vitest";
import { runOnce } from "../programs/jepsen/run.js";
import { canFindOwners } from "../programs/jepsen/socket-owner.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { MAIN } from "./support.js";

const SECONDS = Number(process.env["JEPSEN_SECONDS"] ?? "60");
const SEED = Number(process.env["JEPSEN_SEED"] ?? "1");
const RECOVERY_MS = 240_000;

test.skipIf(!canFindOwners())(
  "a cluster of real processes stays linearizable under faults",
  async () => {
    const story: string[] = [];
    const report = await runOnce({
      seed: SEED,
      seconds: SECONDS,
      size: 5,
      main: MAIN,
      dir: temporaryFolder(),
      log: (line) => story.push(line),
    });
    expect(report.problems, `seed ${SEED}:\n${story.join("\n")}`).toEqual([]);
    expect(report.undecided).toBe(0);
    expect(report.acknowledged, JSON.stringify(report, null, 1)).toBeGreaterThan(0);
  },
  SECONDS * 1_000 + RECOVERY_MS,
);
