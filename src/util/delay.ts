// Delays and timeouts on an injectable clock.

import type { Clock } from "./clock.js";
import { onAbortOf } from "./shared-signal.js";
import { Wakeup } from "./wakeup.js";

type Timers = Pick<Clock, "after">;

/** Resolves when the time has passed or the signal aborts. It never rejects, and leaves no timer or listener behind. */
export function delay(clock: Timers, delayMs: number, signal?: AbortSignal): Promise<void> {
  if (signal?.aborted === true) return Promise.resolve();
  return new Promise((resolve) => {
    const done = () => {
      cancel();
      unlink?.();
      resolve();
    };
    const cancel = clock.after(delayMs, done);
    const unlink = signal && onAbortOf(signal, done);
  });
}

/** Resolves with whether `work` finishes within the limit, without cancelling it. Rejects if `work` rejects within the limit. */
export function endsWithin(clock: Timers, limitMs: number, work: Promise<unknown>): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const cancel = clock.after(limitMs, () => resolve(false));
    work.finally(cancel).then(() => resolve(true), reject);
  });
}

/**
 * Returns a function that waits like `endsWithin`, but never rejects. It can be called again and again, whereas each call of
 * `endsWithin` retains memory until `work` has finished.
 */
export function waitsFor(work: Promise<unknown>, clock: Timers): (limitMs: number) => Promise<boolean> {
  const wakeup = new Wakeup();
  let hasEnded = false;
  const end = (): void => {
    hasEnded = true;
    wakeup.wake();
  };
  work.then(end, end);
  return async (limitMs) => {
    if (hasEnded) return true;
    const cancel = clock.after(limitMs, () => wakeup.wake());
    await wakeup.wait();
    cancel();
    return hasEnded;
  };
}
