// Runs Vitest with the reporter of `npm run check`, on files that lose or retry a test, and reads the summary of a failed check.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { PROJECT_ROOT } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TestProcess } from "../support/test-process.js";

const VITEST = join(PROJECT_ROOT, "node_modules/vitest/vitest.mjs");
const REPORTER = join(PROJECT_ROOT, "scripts/test-report.mjs");

test.each([
  { ending: "skips itself", body: "skip()", status: 0 },
  { ending: "kills its worker", body: 'process.kill(process.pid, "SIGKILL")', status: 1 },
])("a run in which a test $ending has status $status", async ({ body, status }) => {
  const cwd = temporaryFolder();
  writeFileSync(join(cwd, "lost.test.js"), `test("first", ({ skip }) => ${body}); test("second", () => {});`);
  // Without the last flag, Vitest would fail the run by itself.
  const flags = [
    "--globals",
    `--reporter=${REPORTER}`,
    "--outputFile=report.json",
    "--dangerouslyIgnoreUnhandledErrors",
  ];
  const finished = await new TestProcess(process.execPath, [VITEST, "run", ...flags], { cwd }).finished;
  expect(finished.status, finished.stderr).toBe(status);
  const { failures } = JSON.parse(readFileSync(join(cwd, "report.json"), "utf8"));
  expect(failures.join().includes("lost.test.js")).toBe(status === 1);
});

test("a test that passes only in a retry is printed with its error", async () => {
  const cwd = temporaryFolder();
  const program = `
    let runs = 0;
    test("steady", () => {});
    test("shaky", () => { if (++runs === 1) throw new Error("too early"); });`;
  writeFileSync(join(cwd, "some.test.js"), program);
  const args = [VITEST, "run", "--globals", "--retry=1", `--reporter=${REPORTER}`];
  const { status, stdout } = await new TestProcess(process.execPath, args, { cwd }).finished;
  expect(status).toBe(0);
  expect(stdout.match(/^needed a retry.*\n.*/gm)).toEqual([
    "needed a retry: some.test.js: shaky\n  too early",
  ]);
});

test("a failed check ends with what was skipped, the command that repeats it, and the totals", async () => {
  const args = [join(PROJECT_ROOT, "scripts/check.mjs"), "test", "--only", "test/missing"];
  const env = { CHECK_COMMAND: ".ci/run", CHECK_SKIPPED: "the browser tests\n" };
  const { status, stdout } = await new TestProcess(process.execPath, args, { env }).finished;
  expect(status).toBe(1);
  expect(stdout).toMatch(/^FAILED +test \([\d.]+ s\)$/m);
  expect(stdout.trimEnd().split("\n\n").slice(-4)).toEqual([
    "This machine skips:\n  the browser tests",
    "FAILED test: test/missing does not exist",
    "To repeat the failures:\n  .ci/run test --only test/missing",
    "0 passed, 1 failed",
  ]);
});
