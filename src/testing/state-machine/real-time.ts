// Waits in real time. A test runner's fake timers replace only the globals, or replace these functions after they were read.

import timers from "node:timers";

const { setTimeout, clearTimeout } = timers;

/** Resolves with whether `work` has resolved or rejected in time. */
export function settlesWithin(ms: number, work: Promise<unknown>): Promise<boolean> {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, ms, false);
    void Promise.allSettled([work]).then(() => {
      clearTimeout(timer);
      resolve(true);
    });
  });
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
