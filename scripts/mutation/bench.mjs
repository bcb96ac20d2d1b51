// Runs mutants in a worker. Tracks which tests cover each mutant, and terminates tests that hang.

import { fileURLToPath } from "node:url";
import { Worker } from "node:worker_threads";

const WORKER = fileURLToPath(new URL("worker.mjs", import.meta.url));
const POLL_MS = 200;
/** A test counts as hung when it exceeds both this time and `TIME_FACTOR` times its unmutated duration. */
const MIN_TEST_MS = 3_000;
const TIME_FACTOR = 5;
/** A new worker compiles all code first. */
const MAX_LOADING_MS = 30_000;
/** Failed tests leave mocks, timers and files behind. */
const MUTANTS_PER_WORKER = 150;
const MAX_HEAP_MB = 512;
const NO_MUTANT = "none";

export class Bench {
  #bundle;
  #worker;
  #mutantsOfWorker = 0;
  /** The index of the running test for the current mutant, or -1 while code is loading. */
  #progress = new Int32Array(new SharedArrayBuffer(4));
  #tests = [];
  #coverage = { static: {}, perTest: {} };
  /** The number of mutants that each test has killed. Tests with more kills run earlier. */
  #kills = new Map();
  #env;

  /** @param env the environment variables for the tests */
  constructor(env) {
    this.#env = env;
  }

  /**
   * Must be called first. Runs the tests twice, the second time as for a mutant, because a test that passes only once per process
   * would seem to kill mutants.
   * @returns the number of tests, and those that fail on the unmutated code
   */
  async runUnchanged(bundle) {
    await this.use(bundle);
    const { tests, coverage, failures } = await this.#request({ kind: "unchanged" });
    this.#tests = tests;
    this.#coverage = coverage;
    if (failures.length === 0) {
      const { failed } = await this.#request({ kind: "mutant", mutant: NO_MUTANT, tests });
      if (failed !== undefined) failures.push(`${failed}: fails only on a second run`);
    }
    return { count: tests.length, failures };
  }

  /** Switches to the mutants of another bundle, which must have the same tests as the previous one. */
  async use(bundle) {
    await this.close();
    this.#bundle = bundle;
  }

  /** @returns status `killed` (by a failing test), `timeout`, `survived` or `not covered`. */
  async runMutant(mutant) {
    const tests = this.#testsOf(mutant);
    if (tests.length === 0) return { status: "not covered", tests: 0 };
    if (this.#mutantsOfWorker >= MUTANTS_PER_WORKER) await this.close();
    this.#mutantsOfWorker += 1;
    Atomics.store(this.#progress, 0, -1);
    const response = await this.#request({ kind: "mutant", mutant, tests }, tests);
    if (response === undefined) return { status: "timeout", tests: tests.length };
    if (response.failed === undefined) return { status: "survived", tests: tests.length };
    const { failed } = response;
    this.#kills.set(failed, (this.#kills.get(failed) ?? 0) + 1);
    return { status: "killed", by: failed, tests: tests.length };
  }

  async close() {
    const worker = this.#worker;
    this.#worker = undefined;
    this.#mutantsOfWorker = 0;
    await worker?.terminate();
  }

  /**
   * Returns the tests that cover a mutant, ordered by duration per kill. A mutant in code that runs at load time affects all
   * tests.
   */
  #testsOf(mutant) {
    const { static: onLoading, perTest } = this.#coverage;
    const isStatic = onLoading[mutant] !== undefined;
    return this.#tests
      .filter(({ id, file }) => isStatic || [id, file].some((by) => perTest[by]?.[mutant] !== undefined))
      .map((test) => ({ ...test, hits: perTest[test.id]?.[mutant] ?? 0 }))
      .map((test) => ({ test, cost: test.ms / (1 + (this.#kills.get(`${test.file} > ${test.name}`) ?? 0)) }))
      .sort((a, b) => a.cost - b.cost)
      .map(({ test }) => test);
  }

  /** @returns the worker's response, or undefined if a test hung or crashed the worker */
  #request(task, tests) {
    this.#worker ??= new Worker(WORKER, {
      workerData: { bundle: this.#bundle, progress: this.#progress },
      env: this.#env,
      resourceLimits: { maxOldGenerationSizeMb: MAX_HEAP_MB },
    });
    const worker = this.#worker;
    return new Promise((resolve, reject) => {
      let seen = -1;
      let since = performance.now();
      const watch = setInterval(() => {
        const done = Atomics.load(this.#progress, 0);
        if (done !== seen) {
          seen = done;
          since = performance.now();
        } else if (tests !== undefined) {
          const limitMs = done < 0 ? MAX_LOADING_MS : Math.max(MIN_TEST_MS, tests[done].ms * TIME_FACTOR);
          if (performance.now() - since > limitMs) abort();
        }
      }, POLL_MS);
      const finish = (settle, value) => {
        clearInterval(watch);
        worker.off("message", onResponse).off("error", abort);
        settle(value);
      };
      const abort = (error) => {
        void this.close();
        if (tests === undefined) finish(reject, error);
        else finish(resolve, undefined);
      };
      const onResponse = (response) => finish(resolve, response);
      worker.on("message", onResponse).on("error", abort);
      worker.postMessage(task);
    });
  }
}
