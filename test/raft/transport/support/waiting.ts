// Helpers for tests that control when operations finish and when time passes.

import { expect } from "vitest";
import type { ManualClock } from "../../../../src/testing/manual-clock.js";

/** Returns whether the promise has settled once all pending microtasks have run. */
export function stateOf(work: Promise<unknown>): Promise<"ended" | "pending"> {
  const ended = () => "ended" as const;
  const later = new Promise<"pending">((resolve) => setImmediate(resolve, "pending"));
  return Promise.race([work.then(ended, ended), later]);
}

/** Like `expect.poll`, but also runs the manual clock's due callbacks without advancing its time. */
export function expectSoon<T>(clock: ManualClock, read: () => T) {
  const settled = async () => {
    await clock.settle();
    return read();
  };
  return expect.poll(settled, { interval: 1 });
}
