// Simulated time for code that takes no `Clock`, such as the client. Time advances only when the event loop is otherwise idle.

import { vi } from "vitest";

/** Options for `vi.useFakeTimers` that leave immediates and microtasks real. */
export const SIMULATED_TIMERS: Parameters<typeof vi.useFakeTimers>[0] = {
  toFake: ["setTimeout", "clearTimeout", "setInterval", "clearInterval", "performance", "Date"],
};

const TURNS_PER_STEP = 25;
const STEP_MS = 20;

/** Advances time a little after every few turns of the event loop, until the promise settles. */
export async function inTime<T>(promise: Promise<T>): Promise<T> {
  let hasEnded = false;
  const end = () => {
    hasEnded = true;
  };
  promise.then(end, end);
  for (let turn = 1; !hasEnded; turn += 1) {
    await new Promise((resolve) => setImmediate(resolve));
    if (turn % TURNS_PER_STEP === 0) await vi.advanceTimersByTimeAsync(STEP_MS);
  }
  return promise;
}

/**
 * Runs in simulated time, so that a busy machine cannot trigger short timeouts on real sockets. Both ends must be in this
 * process.
 */
export function inSimulatedTime<T>(run: () => Promise<T>): Promise<T> {
  const nowMs = Math.ceil(performance.now());
  // The fake `performance.now()` would start at 0, before the timestamps recorded so far.
  vi.useFakeTimers({ ...SIMULATED_TIMERS, now: Date.now() - nowMs }).advanceTimersByTime(nowMs);
  return inTime(run()).finally(() => vi.useRealTimers());
}
