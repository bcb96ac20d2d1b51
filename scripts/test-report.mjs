// A Vitest reporter that saves the totals of a run and a few lines for each failure, for the summary of `npm run check`. Vitest's own
// JSON report omits unhandled errors, and counts a test whose worker has died as skipped.

import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { basename } from "node:path";

/** Enough lines of an error to show the expectation and its location. */
const MAX_LINES = 4;
const MAX_LINE_LENGTH = 300;
const FOREIGN_FRAME = /node_modules|<anonymous>|node:/;

export default class TestReport {
  #path;

  onInit({ config }) {
    this.#path = config.outputFile;
  }

  onTestRunEnd(files, unhandledErrors) {
    const states = files.flatMap((file) => [...file.children.allTests()]).map((test) => test.result().state);
    const count = (wanted) => states.filter((state) => state === wanted).length;
    const unhandled = unhandledErrors.map((error) =>
      describe(`an unhandled error in ${error.VITEST_TEST_PATH ?? "the run"}`, [error]),
    );
    const failures = [...files.flatMap(failuresOf), ...unhandled];
    writeFileSync(
      this.#path,
      JSON.stringify({ passed: count("passed"), skipped: count("skipped"), failures }),
    );
  }
}

export function readTestReport(path) {
  if (existsSync(path)) return JSON.parse(readFileSync(path, "utf8"));
  return { passed: 0, skipped: 0, failures: [`${basename(path, ".json")}: Vitest exited without a report`] };
}

function failuresOf(file) {
  const name = file.relativeModuleId;
  const failures = [...file.children.allTests("failed")].map((test) =>
    describe(`${name}: ${test.fullName}`, test.result().errors),
  );
  for (const suite of [file, ...file.children.allSuites()]) {
    const title = suite === file ? name : `${name}: ${suite.fullName}`;
    if (suite.errors().length > 0) failures.push(describe(title, suite.errors()));
  }
  if (["queued", "pending"].includes(file.state())) {
    // A worker reports its progress with a delay.
    const [test] = file.children.allTests("pending");
    failures.push(`${name}: its worker died${test ? ` in or soon after "${test.fullName}"` : ""}`);
  }
  return failures;
}

function describe(title, errors) {
  const lines = errors
    .flatMap(linesOf)
    .filter((line) => line.trim() !== "")
    .slice(0, MAX_LINES)
    .map((line) => `  ${line.trim().slice(0, MAX_LINE_LENGTH)}`);
  return [title, ...lines].join("\n");
}

function linesOf({ message, stack, cause }) {
  const frames = String(stack)
    .split("\n")
    .filter((line) => /^\s+at /.test(line) && !FOREIGN_FRAME.test(line));
  return [...String(message).split("\n"), ...(cause?.message ? [`cause: ${cause.message}`] : []), ...frames];
}
