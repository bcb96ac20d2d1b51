// Spreads the periodic work of many streams over its interval. Done in one turn of the event loop, it would delay every change and
// call that arrives meanwhile.

import type { Cancel, Clock } from "./clock.js";
import type { WorkClock } from "./lane.js";

/** This many streams in a row get the same phase, because waking the process for each of them would cost more than its message. */
const BATCH_STREAMS = 8;
const PHASES = 128;
/** It is close to the golden ratio of `PHASES`, so that any number of batches covers the interval evenly. */
const PHASE_STRIDE = 79;

/** The number of phases that each process has assigned. Its groups share a clock. */
const assigned = new WeakMap<WorkClock, number>();

/** Returns the share of an interval by which the next stream is early, from 0 to less than 1. The first streams get 0. */
function nextPhase(clock: WorkClock): number {
  if (clock.base !== undefined) return nextPhase(clock.base);
  const count = assigned.get(clock) ?? 0;
  assigned.set(clock, count + 1);
  return ((Math.floor(count / BATCH_STREAMS) * PHASE_STRIDE) % PHASES) / PHASES;
}

/**
 * Returns how long a new stream may be idle before its first progress message, and again after each change. Streams that receive the
 * same change thus do not report together. It is more than half of the interval, so that a busy stream sends no progress.
 */
export function spreadIdleMs(clock: WorkClock, intervalMs: number): number {
  return Math.ceil(intervalMs * (1 - nextPhase(clock) / 2));
}

interface Batch {
  readonly tasks: Set<() => void>;
  cancelTimer: Cancel;
}

/** Runs each of its tasks once in every interval, in small batches. */
export class SpreadInterval {
  readonly #batches = new Map<number, Batch>();

  constructor(
    private readonly clock: Clock,
    private readonly intervalMs: number,
  ) {}

  /** The first run comes after at most one interval. */
  add(task: () => void): Cancel {
    const phase = nextPhase(this.clock);
    const batch = this.#batches.get(phase) ?? this.#begin(phase);
    batch.tasks.add(task);
    return () => {
      if (!batch.tasks.delete(task) || batch.tasks.size > 0) return;
      batch.cancelTimer();
      this.#batches.delete(phase);
    };
  }

  /** It does not use `every`, because the clock of a group runs all callbacks with the same period together. */
  #begin(phase: number): Batch {
    const run = (): void => {
      batch.cancelTimer = this.clock.after(this.intervalMs, run);
      for (const task of batch.tasks) task();
    };
    const firstMs = Math.ceil(this.intervalMs * (1 - phase));
    const batch: Batch = { tasks: new Set(), cancelTimer: this.clock.after(firstMs, run) };
    this.#batches.set(phase, batch);
    return batch;
  }
}
