// Resizes a cluster of real processes from the command line while it serves writes.

import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { runScenario } from "../../bench/resize/scenario.js";
import { freePorts } from "../support/ports.js";
import { temporaryFolder } from "../support/temporary-folder.js";

/** A multiple of 10. With 1,000 groups, the test takes two cores for two minutes. */
const GROUPS = Number(process.env["RESIZE_GROUPS"] ?? 100);
const EVEN = (3 * GROUPS) / 5;
const TIMEOUT_MS = 240_000 + 600 * GROUPS;

test(
  "groups lose no write while processes are added, replaced and removed",
  async () => {
    const { steps, acknowledged, lost } = await runScenario({
      root: fileURLToPath(new URL("../..", import.meta.url)),
      folder: temporaryFolder(),
      addresses: (await freePorts(6)).map((port) => `127.0.0.1:${port}`),
      groups: GROUPS,
      parallel: Math.min(64, GROUPS / 2),
    });
    expect(Object.fromEntries(steps.map(({ name, replicas }) => [name, replicas]))).toMatchObject({
      add: { 1: GROUPS, 2: GROUPS, 3: GROUPS, 4: 0, 5: 0 },
      rebalance: { 1: EVEN, 2: EVEN, 3: EVEN, 4: EVEN, 5: EVEN },
      replace: { 1: EVEN, 3: EVEN, 4: EVEN, 5: EVEN, 6: EVEN },
      "remove-3": { 3: 0 },
      "remove-4": { 1: GROUPS, 4: 0, 5: GROUPS, 6: GROUPS },
    });
    for (const { name, writesMs } of steps.slice(2)) expect(writesMs.length, name).toBeGreaterThan(0);
    expect(lost, `of ${acknowledged} acknowledged writes`).toEqual([]);
  },
  TIMEOUT_MS,
);
