// Reads the JSON report of a Vitest run.

import { existsSync, readFileSync } from "node:fs";
import { basename, relative } from "node:path";

/** Enough lines of a failure message to show the expectation and its location. */
const MAX_LINES = 4;
const MAX_LINE_LENGTH = 300;
const FOREIGN_FRAME = /^\s+at .*(node_modules|<anonymous>|node:)/;

/** Returns the numbers of passed and skipped tests, and a few lines for each failure. File names are relative to `root`. */
export function readTestReport(path, root) {
  if (!existsSync(path))
    return {
      passed: 0,
      skipped: 0,
      failures: [`${basename(path, ".json")}: Vitest exited without a report`],
    };
  const report = JSON.parse(readFileSync(path, "utf8"));
  return {
    passed: report.numPassedTests,
    skipped: report.numPendingTests + report.numTodoTests,
    failures: report.testResults.flatMap((file) => failuresOf(file, relative(root, file.name))),
  };
}

function failuresOf(file, name) {
  const failed = file.assertionResults.filter((test) => test.status === "failed");
  // A file that failed to load has no failed tests.
  if (failed.length === 0 && file.status === "failed") return [describe(name, file.message)];
  return failed.map((test) => describe(`${name}: ${test.fullName}`, test.failureMessages.join("\n")));
}

function describe(title, message) {
  const lines = message
    // This is all that the report says about a test that timed out.
    .replace("Error: STACK_TRACE_ERROR", "timed out")
    .split("\n")
    .filter((line) => line.trim() !== "" && !FOREIGN_FRAME.test(line))
    .slice(0, MAX_LINES)
    .map((line) => `  ${line.trim().slice(0, MAX_LINE_LENGTH)}`);
  return [title, ...lines].join("\n");
}
