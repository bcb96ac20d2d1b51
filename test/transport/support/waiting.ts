// For tests that decide themselves when something ends, and when time passes.

import { expect } from "vitest";
import type { ManualClock } from "../../../src/testing/manual-clock.js";

export interface Gate {
  readonly opened: Promise<void>;
  open(): void;
}

/** A promise that is kept when the test says so. */
export function gate(): Gate {
  let open = (): void => undefined;
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  return { opened, open: () => open() };
}

/** Whether it is over, well or not, when no promise has anything left to do. */
export function stateOf(work: Promise<unknown>): Promise<"ended" | "under way"> {
  const ended = () => "ended" as const;
  const later = new Promise<"under way">((resolve) => setImmediate(resolve, "under way"));
  return Promise.race([work.then(ended, ended), later]);
}

/** As `expect.poll`, for what needs sockets and turns of the clock, but none of its time. */
export function expectSoon<T>(clock: ManualClock, read: () => T) {
  const settled = async () => {
    await clock.settle();
    return read();
  };
  return expect.poll(settled, { interval: 1 });
}
