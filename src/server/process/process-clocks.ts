// Lets the periodic work of a process share its timers. Waking an idle process costs more than most of that work does.

import type { Cancel, Clock } from "../../util/clock.js";
import type { WorkClock } from "../../util/lane.js";

/** The default interval of a tick, so that the ticks share this timer too. */
export const SHARED_TIMER_MS = 100;

export interface ProcessClocks {
  /** The clock of everything but the groups. */
  readonly clock: Clock;
  /** The clock that makes the groups tick together. */
  readonly groupClock: Clock;
}

export function processClocks(base: Clock): ProcessClocks {
  const groupClock = withSharedIntervals(base);
  const clock = withIntervals(base, (periodMs, run) =>
    periodMs > 0 && periodMs % SHARED_TIMER_MS === 0
      ? onSharedTimer(groupClock, periodMs, run)
      : base.every(periodMs, run),
  );
  return { clock, groupClock };
}

/** The first run is late by less than `SHARED_TIMER_MS`. It is never early, because callers count their runs towards a deadline. */
function onSharedTimer(shared: Clock, periodMs: number, run: () => void): Cancel {
  let dueMs = shared.nowMs() + periodMs;
  return shared.every(SHARED_TIMER_MS, () => {
    const nowMs = shared.nowMs();
    if (nowMs < dueMs) return;
    // The timer jitters, so it may fire just before a whole period has passed.
    dueMs = nowMs + periodMs - SHARED_TIMER_MS / 2;
    run();
  });
}

interface Interval {
  readonly runs: Set<() => void>;
  readonly cancel: Cancel;
}

/**
 * Shares one timer among all callbacks with the same period. This makes the groups of a process tick together, so that their messages
 * can be batched. Returns a clock with shared intervals. The first run of an `every` callback may come before a full period has passed.
 */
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
  return withIntervals(clock, (periodMs, run) => {
    const { runs, cancel } = intervals.get(periodMs) ?? begin(periodMs);
    // Wrap it, because the same function may be registered twice.
    const own = (): void => run();
    runs.add(own);
    return () => {
      if (!runs.delete(own) || runs.size > 0) return;
      cancel();
      intervals.delete(periodMs);
    };
  });
}

function withIntervals(clock: Clock, every: Clock["every"]): Clock & WorkClock {
  return {
    base: clock,
    isReal: clock.isReal,
    nowMs: () => clock.nowMs(),
    after: (delayMs, run) => clock.after(delayMs, run),
    soon: (run) => clock.soon(run),
    every,
  };
}
