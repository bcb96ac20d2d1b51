// Waits outside of the measured calls. Their limit only catches a hang, so that a busy machine does not fail a case.

import { setTimeout as sleep } from "node:timers/promises";

export const PATIENT = { deadlineMs: 90_000 };
const POLL_MS = 100;

/** Repeats `attempt` until it returns something other than false or undefined, and does not throw. */
export async function waitFor<T>(
  what: string,
  attempt: () => T | false | undefined | Promise<T | false | undefined>,
): Promise<T> {
  const deadline = AbortSignal.timeout(PATIENT.deadlineMs);
  let lastError = "";
  while (!deadline.aborted) {
    try {
      const found = await attempt();
      if (found !== false && found !== undefined) return found;
    } catch (error) {
      lastError = `: ${error}`;
    }
    await sleep(POLL_MS);
  }
  throw new Error(`timed out waiting for ${what}${lastError}`);
}

export function sleepSeconds(seconds: number): Promise<void> {
  return sleep(1_000 * seconds);
}
