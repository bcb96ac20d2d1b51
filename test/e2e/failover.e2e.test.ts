// Tests `npm run demo`. The leader of three real processes is killed with SIGKILL during writes and restarted. The cluster then
// grows by one node, transfers leadership and shrinks.

import { readdirSync } from "node:fs";
import { expect, test } from "vitest";
import { readLockFile } from "../../src/cli/demo/records.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { runAlone, start } from "./support.js";

test("the demo loses no acknowledged write when the leader is killed, and cleans up", async () => {
  const folder = temporaryFolder();
  const { status, stdout, stderr } = await runAlone(["demo", "--json"], { TMPDIR: folder });
  expect(stderr).toMatch(/killing the leader, node \d, with SIGKILL[\s\S]*writes resumed/);
  expect(status, stderr).toBe(0);
  const records = readLockFile("package-lock.json").length;
  const summary: unknown = JSON.parse(stdout);
  expect(summary).toEqual({
    records,
    acknowledged: records,
    lost: 0,
    failoverMs: expect.any(Number),
    seconds: expect.any(Number),
  });
  expect(readdirSync(folder)).toEqual([]);
});

test("the demo fails and cleans up on Ctrl-C", async () => {
  const folder = temporaryFolder();
  const demo = start(["demo"], { TMPDIR: folder });
  await demo.says(/acknowledged; killing the leader/);
  demo.signal("SIGINT");
  const { status, stderr } = await demo.finished;
  expect(status).toBe(1);
  expect(stderr).toContain("stopped while");
  expect(readdirSync(folder)).toEqual([]);
});
