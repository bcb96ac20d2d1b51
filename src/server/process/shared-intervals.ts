// Shares one timer among all callbacks with the same period. This makes the groups of a process tick together, so that their
// messages can be batched.

import type { Cancel, Clock } from "../../util/clock.js";
import type { WorkClock } from "../../util/lane.js";

interface Interval {
  readonly runs: Set<() => void>;
  readonly cancel: Cancel;
}

/** Returns a clock with shared intervals. The first run of an `every` callback may come before a full period has passed. */
export function withSharedIntervals(clock: Clock): Clock & WorkClock {
  const intervals = new Map<number, Interval>();
  const begin = (periodMs: number): Interval => {
    const runs = new Set<() => void>();
    const cancel = clock.every(periodMs, () => {
      for (const run of runs) run();
    });
    const interval = { runs, cancel };
    intervals.set(periodMs, interval);
    return interval;
  };
  return {
    base: clock,
    isReal: clock.isReal,
    nowMs: () => clock.nowMs(),
    after: (delayMs, run) => clock.after(delayMs, run),
    soon: (run) => clock.soon(run),
    every(periodMs, run) {
      const { runs, cancel } = intervals.get(periodMs) ?? begin(periodMs);
      // Wrap it, because the same function may be registered twice.
      const own = (): void => run();
      runs.add(own);
      return () => {
        if (!runs.delete(own) || runs.size > 0) return;
        cancel();
        intervals.delete(periodMs);
      };
    },
  };
}
