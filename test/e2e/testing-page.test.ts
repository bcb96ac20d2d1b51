// Runs the files of docs/testing-your-machine.md against the built package, with Node's own test runner.

import { spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { PROJECT_ROOT, readText } from "../support/source-files.js";

const FILE = /\sas\s+`([\w.]+\.mjs)`[^\n]*\n\n```js\n(.*?)```/gs;

test("the tests on the page pass, and the simulator finds the clock read that the page plants", () => {
  const cwd = mkdtempSync(join(tmpdir(), "raft-node-page-"));
  onTestFinished(() => rmSync(cwd, { recursive: true, force: true }));
  mkdirSync(join(cwd, "node_modules"));
  symlinkSync(PROJECT_ROOT, join(cwd, "node_modules", "raft-node"), "junction");
  symlinkSync(join(PROJECT_ROOT, "node_modules", "zod"), join(cwd, "node_modules", "zod"), "junction");
  const files = [...readText("docs/testing-your-machine.md").matchAll(FILE)];
  const runTests = (edit: (code: string) => string, ...names: string[]): string => {
    for (const [, name = "", code = ""] of files) writeFileSync(join(cwd, name), edit(code));
    return spawnSync(process.execPath, ["--test", "--test-reporter=tap", ...names], { cwd, encoding: "utf8" })
      .stdout;
  };

  expect(runTests((code) => code)).toMatch(/# pass 7\n# fail 0\n/);
  const planted = runTests((code) => code.replace("now + 5000", "Date.now() + 5000"), "simulation.test.mjs");
  expect(planted).toMatch(/seed 1: apply is not deterministic.*command acquire\(.*called Date\.now\(\)/s);
});
