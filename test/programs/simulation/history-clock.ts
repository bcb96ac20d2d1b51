// Replaces src/util/system-clock.ts for the store's history and watches, and node:timers/promises for the code that copies
// the log.

import type { KvHistory } from "../../../src/store/kv/history/kv-history.js";
import type { Scheduler } from "../../../src/testing/time/scheduler.js";

export { MAX_DELAY_MS } from "../../../src/util/system-clock.js";

let scheduler: Scheduler | undefined;

export const systemClock: NonNullable<ConstructorParameters<typeof KvHistory>[1]> = {
  nowMs: () => scheduler?.nowMs ?? 0,
  soon: (run) => scheduler?.soon(undefined, run),
  after: (delayMs, run) => {
    const event = scheduler?.after(delayMs, undefined, run);
    return () => {
      if (event !== undefined) event.cancelled = true;
    };
  },
};

/** Resolves in the calling process, if it is still alive. */
export function setImmediate(): Promise<void> {
  return new Promise((resolve) => scheduler?.soon(scheduler.current, resolve));
}

export function useTimeOf(simulated: Scheduler): void {
  scheduler = simulated;
}
