// Runs one case of `npm run bench -- faults` in network namespaces. The benchmark fails on wrong data, and its times do not count here.

import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { CASES } from "../../bench/faults/cases.js";
import { namespaceObstacle } from "../../bench/faults/network.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TestProcess } from "../support/test-process.js";
import { words } from "../support/words.js";
import { jsonLines } from "./support.js";

test("no acknowledged write is lost when the leader's host loses power", async ({ skip }) => {
  const obstacle = namespaceObstacle();
  skip(obstacle !== undefined, obstacle);
  const position = 1 + CASES.findIndex(({ name }) => name === "power-loss");
  const args = words`${join(PROJECT_ROOT, "scripts", "bench.mjs")} faults --json --cases ${position}`;
  const bench = new TestProcess(process.execPath, args, {
    detached: true,
    env: { TMPDIR: temporaryFolder() },
  });
  onTestFinished(async () => void (await bench.stop("SIGINT")));

  const { status, stdout, stderr } = await bench.finished;

  expect(status, stderr).toBe(0);
  const acknowledged = jsonLines(stdout).find(({ name }) => name === "faults/acknowledged");
  expect(acknowledged?.["value"], stderr).toBeGreaterThan(0);
});
