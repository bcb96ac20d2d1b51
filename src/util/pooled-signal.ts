// Reuses AbortSignals that were never aborted. Creating one costs about as much as a small call.

import type { EndListeners } from "./end-listeners.js";

const MAX_POOLED = 1_024;
const pool: AbortController[] = [];

/** Runs `work` with a signal that aborts with `ending`. It must not use the signal once its promise has settled. */
export async function withPooledSignal<T>(
  ending: Pick<EndListeners, "onEnd">,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const controller = pool.pop() ?? new AbortController();
  const unlink = ending.onEnd(() => controller.abort());
  try {
    return await work(controller.signal);
  } finally {
    unlink();
    if (!controller.signal.aborted && pool.length < MAX_POOLED) pool.push(controller);
  }
}
