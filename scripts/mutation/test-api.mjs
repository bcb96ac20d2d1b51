// The subset of Vitest that the tests of the mutated parts use. It omits the runner, because thousands of runs in one process
// must be cheap, so a test is just a name and a function. The assertions are Vitest's own.

import { setTimeout as sleep } from "node:timers/promises";
import {
  chai,
  customMatchers,
  JestAsymmetricMatchers,
  JestChaiExpect,
  JestExtend,
  setState,
} from "@vitest/expect";

export { vi } from "./vi.mjs";

const POLL_MS = 20;

/** The tests that the file being loaded defines. */
let tests = [];
/** Names and hooks of the file and of the enclosing `describe`s. */
let suites = [];
/** The `onTestFinished` hooks of the running test. */
let finishers = [];

export function onTestFinished(hook) {
  finishers.push(hook);
}

/** @returns the tests that `load` defines: `{ name, run }`, where `run` may return a promise, and fails by throwing. */
export function collect(load) {
  tests = [];
  suites = [{ name: "", before: [], after: [] }];
  load();
  return tests;
}

export function describe(name, define) {
  suites.push({ name: String(name), before: [], after: [] });
  try {
    define();
  } finally {
    suites.pop();
  }
}

export function test(name, ...rest) {
  const body = rest.find((part) => typeof part === "function");
  const enclosing = [...suites];
  const names = [...enclosing.slice(1).map((suite) => suite.name), String(name)];
  tests.push({
    name: names.join(" > "),
    async run() {
      finishers = [];
      for (const { before } of enclosing) for (const hook of before) await hook();
      try {
        await body();
      } finally {
        for (const { after } of enclosing) for (const hook of after) await hook();
        for (const hook of finishers.reverse()) await hook();
      }
    },
  });
}

/** Implements `each` and `for` by calling `define` once per row. With `spread`, an array row is passed as separate arguments. */
function repeated(define, spread) {
  return (rows) =>
    (name, ...rest) => {
      const body = rest.find((part) => typeof part === "function");
      for (const [position, row] of rows.entries()) {
        const args = spread && Array.isArray(row) ? row : [row];
        define(`${name} #${position + 1}`, () => body(...args));
      }
    };
}

test.each = repeated(test, true);
test.for = repeated(test, false);
test.runIf = (condition) => (condition ? test : Object.assign(() => {}, { each: () => () => {} }));
test.skipIf = (condition) => test.runIf(!condition);
describe.each = repeated(describe, true);
describe.for = repeated(describe, false);

export const it = test;

export function beforeEach(hook) {
  suites.at(-1)?.before.push(hook);
}

export function afterEach(hook) {
  suites.at(-1)?.after.push(hook);
}

chai.use(JestExtend);
chai.use(JestChaiExpect);
chai.use(JestAsymmetricMatchers);

export function expect(value, message) {
  return chai.expect(value, message);
}
Object.assign(expect, chai.expect, { soft: expect, poll });
setState({ assertionCalls: 0, isExpectingAssertions: false, expectedAssertionsNumber: null }, expect);
chai.expect.extend(expect, customMatchers);

/** Only the compiler checks types, so every call and property of this chain does nothing. */
export const expectTypeOf = new Proxy(() => {}, { get: () => expectTypeOf, apply: () => expectTypeOf });

/** Has no timeout, because the bench terminates tests that take too long. */
function poll(read) {
  const until =
    (matcher) =>
    async (...args) => {
      for (;;) {
        try {
          return expect(await read())[matcher](...args);
        } catch {
          await sleep(POLL_MS);
        }
      }
    };
  return new Proxy({}, { get: (_, matcher) => until(matcher) });
}
