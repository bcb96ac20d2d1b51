// Time for tests of what takes no `Clock`, like the client: it passes only when nothing else happens.

import { vi } from "vitest";

/** For `vi.useFakeTimers`: what needs no time goes on by itself. */
export const SIMULATED_TIMERS: Parameters<typeof vi.useFakeTimers>[0] = {
  toFake: ["setTimeout", "clearTimeout", "setInterval", "clearInterval", "performance", "Date"],
};

const TURNS_PER_STEP = 25;
const STEP_MS = 20;

/** Lets time pass, a little after every few turns of the event loop, until the answer is there. */
export async function inTime<T>(answer: Promise<T>): Promise<T> {
  let hasEnded = false;
  const end = () => {
    hasEnded = true;
  };
  answer.then(end, end);
  for (let turn = 1; !hasEnded; turn += 1) {
    await new Promise((resolve) => setImmediate(resolve));
    if (turn % TURNS_PER_STEP === 0) await vi.advanceTimersByTimeAsync(STEP_MS);
  }
  return answer;
}

/** For short time limits on real sockets whose both ends are in this process: a busy machine changes nothing. */
export function inSimulatedTime<T>(run: () => Promise<T>): Promise<T> {
  const nowMs = Math.ceil(performance.now());
  // It would begin at 0, before the times that were noted so far.
  vi.useFakeTimers({ ...SIMULATED_TIMERS, now: Date.now() - nowMs }).advanceTimersByTime(nowMs);
  return inTime(run()).finally(() => vi.useRealTimers());
}
