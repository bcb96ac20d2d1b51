// Delays and timeouts on an injectable clock.

import { onAbortOf } from "./shared-signal.js";

interface Timers {
  after(delayMs: number, run: () => void): () => void;
}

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
