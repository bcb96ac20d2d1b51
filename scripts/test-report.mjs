// Reads the JSON report of a Vitest run.

import { existsSync, readFileSync } from "node:fs";
import { relative } from "node:path";

/** Of a failure's message: enough for what was expected, and where. */
const MAX_LINES = 4;
const MAX_LINE_LENGTH = 300;
const FOREIGN_FRAME = /^\s+at .*(node_modules|<anonymous>|node:)/;

/** How many tests passed and were skipped, and a few lines for each failure. Files are named from `root` on. */
export function readTestReport(path, root) {
  if (!existsSync(path)) return { passed: 0, skipped: 0, failures: ["Vitest ended without a report"] };
  const report = JSON.parse(readFileSync(path, "utf8"));
  return {
    passed: report.numPassedTests,
    skipped: report.numPendingTests + report.numTodoTests,
    failures: report.testResults.flatMap((file) => failuresOf(file, relative(root, file.name))),
  };
}

function failuresOf(file, name) {
  const failed = file.assertionResults.filter((test) => test.status === "failed");
  // A file that could not even be loaded has no test that could fail.
  if (failed.length === 0 && file.status === "failed") return [describe(name, file.message)];
  return failed.map((test) => describe(`${name}: ${test.fullName}`, test.failureMessages.join("\n")));
}

function describe(title, message) {
  const lines = message
    // All that the report says of a test that ran out of time.
    .replace("Error: STACK_TRACE_ERROR", "timed out")
    .split("\n")
    .filter((line) => line.trim() !== "" && !FOREIGN_FRAME.test(line))
    .slice(0, MAX_LINES)
    .map((line) => `  ${line.trim().slice(0, MAX_LINE_LENGTH)}`);
  return [title, ...lines].join("\n");
}
