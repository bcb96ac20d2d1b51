// The interface to time, which tests and the simulator replace.

/** A function that cancels the timer or subscription for which it was returned. Calling it twice is harmless. */
export type Cancel = () => void;

/** A source of time and timers. */
export interface Clock {
  /** @internal Whether its time passes by itself. */
  readonly isReal?: boolean | undefined;
  /** Returns a monotonic time in milliseconds, from an arbitrary origin. */
  nowMs(): number;
  /** @internal Returns the milliseconds since 1970. A simulated clock has its own. Default: `Date.now`. */
  wallClockMs?(): number;
  after(delayMs: number, run: () => void): Cancel;
  every(periodMs: number, run: () => void): Cancel;
  /** Calls `run` after the pending events have been handled, like `setImmediate`. */
  soon(run: () => void): void;
}

export function wallClockMsOf(clock: Clock): number {
  return clock.wallClockMs?.() ?? Date.now();
}
