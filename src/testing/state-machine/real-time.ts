// Waits in real time, which the fake timers of a test runner must not stop.

import timers from "node:timers";

const { setTimeout, clearTimeout } = timers;

/** Resolves with whether `work` has resolved or rejected in time. */
export function settlesWithin(ms: number, work: Promise<unknown>): Promise<boolean> {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, ms, false);
    void Promise.allSettled([work])
      .then(() => resolve(true))
      .finally(() => clearTimeout(timer));
  });
}
