// Runs tests in a worker thread, which can be terminated if a mutant hangs or exhausts memory.

import { createRequire } from "node:module";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Script } from "node:vm";
import { parentPort, workerData } from "node:worker_threads";

/** A test may hit a mutated location at most this many times as often as it does without the mutant. */
const HITS_FACTOR = 100;
const { bundle, progress } = workerData;
const require = createRequire(import.meta.url);
const script = new Script(`(function (exports, require) {${bundle}\n})`, { filename: "tests.cjs" });
/** Instrumented code reads the active mutant from this object, and counts its hits here. */
const switches = {};
globalThis.__stryker__ = switches;
Error.stackTraceLimit = 0;
// Rejections that a failed test leaves behind must not end the thread.
process.on("unhandledRejection", () => {}).on("rejectionHandled", () => {});

parentPort.on("message", async (task) => {
  parentPort.postMessage(task.kind === "unchanged" ? await runAll() : await runMutant(task));
});

/**
 * Runs a test. Like Vitest, it also fails the test on an unhandled rejection, or if it waits for something that can no longer
 * happen.
 */
async function runToEnd(run) {
  let fail;
  const failed = new Promise((_, reject) => {
    fail = reject;
  });
  const stuck = () => fail(new Error("the test is still waiting, but the event loop is empty"));
  process.on("unhandledRejection", fail).on("beforeExit", stuck);
  parentPort.unref();
  try {
    // Rejections are reported after a turn of the event loop.
    await Promise.race([run().finally(nextTurn), failed]);
  } finally {
    parentPort.ref();
    process.off("unhandledRejection", fail).off("beforeExit", stuck);
  }
}

/** Reloads everything, so that no mutant sees state left by another. */
function load() {
  const exports = {};
  script.runInThisContext()(exports, require);
  return exports;
}

/** Runs every test once without a mutant. Returns the durations, the coverage and the failures. */
async function runAll() {
  const coverage = { static: {}, perTest: {} };
  Object.assign(switches, { activeMutant: undefined, hitCount: undefined, mutantCoverage: coverage });
  const { files, collect, loadSources } = load();
  loadSources();
  const tests = [];
  const failures = [];
  for (const [file, loadFile] of Object.entries(files)) {
    // Code that runs while a file loads counts as covered by that file's tests only.
    switches.currentTestId = file;
    const defined = collect(loadFile);
    for (const [position, { name, run }] of defined.entries()) {
      const id = String(tests.length + 1);
      switches.currentTestId = id;
      const startedAt = performance.now();
      try {
        await runToEnd(run);
      } catch (error) {
        failures.push(`${file} > ${name}: ${error.message}`);
      }
      tests.push({ id, file, position, name, ms: performance.now() - startedAt });
    }
    switches.currentTestId = undefined;
  }
  return { tests, coverage, failures };
}

/** Runs the tests until one fails. Returns its name in `failed`, or undefined if all pass. */
async function runMutant({ mutant, tests }) {
  Object.assign(switches, { activeMutant: mutant, hitCount: 0, hitLimit: Number.POSITIVE_INFINITY });
  const collected = new Map();
  const { files, collect } = load();
  for (const [done, { file, position, name, hits }] of tests.entries()) {
    try {
      Atomics.store(progress, 0, -1);
      switches.hitCount = 0;
      switches.hitLimit = Number.POSITIVE_INFINITY;
      if (!collected.has(file)) collected.set(file, collect(files[file]));
      switches.hitLimit = (hits + 1) * HITS_FACTOR;
      const test = collected.get(file)[position];
      if (test?.name !== name) return { failed: `${file} > ${name}` };
      Atomics.store(progress, 0, done);
      await runToEnd(test.run);
    } catch {
      return { failed: `${file} > ${name}` };
    }
  }
  return { failed: undefined };
}
