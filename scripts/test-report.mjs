// A Vitest reporter that saves the totals of a run, the time of each file and a few lines for each failure, for `npm run check`. Vitest's own
// JSON report omits unhandled errors, and counts a test whose worker has died as skipped. This one also fails the run if a collected
// file or test has no result, and prints each test that has needed a retry.

import { existsSync, readFileSync, writeFileSync } from "node:fs";

/** Enough lines of an error to show the expectation and its location. */
const MAX_LINES = 4;
const MAX_LINE_LENGTH = 300;
const FOREIGN_FRAME = /node_modules|<anonymous>|node:/;

/** The flags of Vitest that add this reporter. A forgotten `test.only` would leave out the other tests of its file. */
export const REPORT_FLAGS = ["--reporter=default", `--reporter=${import.meta.filename}`, "--allowOnly=false"];

export default class TestReport {
  #path;
  #collected = [];

  onInit({ config }) {
    this.#path = config.outputFile;
  }

  onTestRunStart(specifications) {
    this.#collected = specifications.map(({ moduleId }) => moduleId);
  }

  onTestRunEnd(files, unhandledErrors) {
    const states = files.flatMap((file) => [...file.children.allTests()]).map((test) => test.result().state);
    const count = (wanted) => states.filter((state) => state === wanted).length;
    const unhandled = unhandledErrors.map((error) =>
      describe(`an unhandled error in ${error.VITEST_TEST_PATH ?? "the run"}`, [error]),
    );
    const reported = new Set(files.map(({ moduleId }) => moduleId));
    const unfinished = [
      ...this.#collected.filter((path) => !reported.has(path)).map((path) => `${path}: it did not run`),
      ...files.flatMap(unfinishedOf),
    ];
    for (const retried of files.flatMap(retriedOf)) console.log(retried);
    for (const failure of unfinished) console.error(failure);
    if (unfinished.length > 0) process.exitCode = 1;
    if (this.#path === undefined) return;
    const failures = [...files.flatMap(failuresOf), ...unfinished, ...unhandled];
    const times = files.map((file) => [file.relativeModuleId, Math.round(file.diagnostic().duration / 1000)]);
    const report = { passed: count("passed"), skipped: count("skipped"), failures, times };
    writeFileSync(this.#path, JSON.stringify(report));
  }
}

export function readTestReport(path) {
  if (existsSync(path)) return JSON.parse(readFileSync(path, "utf8"));
  return { passed: 0, skipped: 0, failures: ["Vitest exited without a report"] };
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
  return failures;
}

/** A retry can hide a real fault, so this shows the errors of the failed attempts. */
function retriedOf(file) {
  return [...file.children.allTests("passed")]
    .filter((test) => test.diagnostic()?.retryCount > 0)
    .map((test) =>
      describe(`needed a retry: ${file.relativeModuleId}: ${test.fullName}`, test.result().errors ?? []),
    );
}

function unfinishedOf(file) {
  const tests = [...file.children.allTests("pending")];
  if (tests.length === 0 && !["queued", "pending"].includes(file.state())) return [];
  // A worker reports its progress with a delay.
  const where =
    tests.length > 0
      ? ` in or soon after "${tests[0].fullName}", and ${tests.length} of its tests have no result`
      : "";
  return [`${file.relativeModuleId}: its worker died${where}`];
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
