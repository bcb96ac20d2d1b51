// The real clock.

import type { Cancel, Clock } from "./clock.js";

/** Node.js fires a timer with a longer delay immediately, so delays are capped at this value (24.8 days). */
export const MAX_DELAY_MS = 2 ** 31 - 1;

/** The default `Clock`, based on `performance.now()` and the timers of Node.js. */
export const systemClock: Clock = realClock(true);

/** The same clock, with timers that do not keep the process alive. */
export const backgroundClock: Clock = realClock(false);

function realClock(keepsAlive: boolean): Clock {
  return {
    isReal: true,
    nowMs: () => performance.now(),

    after(delayMs: number, run: () => void): Cancel {
      const timer = setTimeout(run, Math.min(Math.max(delayMs, 0), MAX_DELAY_MS));
      // The timers of a browser have no `unref`.
      if (!keepsAlive) timer.unref?.();
      return () => clearTimeout(timer);
    },

    every(periodMs: number, run: () => void): Cancel {
      // A period out of range never fires.
      if (!(periodMs > 0 && periodMs <= MAX_DELAY_MS)) return () => {};
      const timer = setInterval(run, periodMs);
      if (!keepsAlive) timer.unref?.();
      return () => clearInterval(timer);
    },

    soon(run: () => void): void {
      setImmediate(run);
    },
  };
}
