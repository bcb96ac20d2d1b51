// A test runner's fake timers must not stop simulated time. They may replace the globals before this module is loaded.

import timers from "node:timers";

const { setImmediate } = timers;

/** Resolves once all pending promise callbacks have run: the event loop runs a macrotask only then. */
export function drainMicrotasks(): Promise<void> {
  return new Promise((resolve) => {
    setImmediate(resolve);
  });
}
