// Replaces time and randomness for the product's client: its globals, src/util/system-clock.ts and node:crypto. Client
// programs are never frozen, and their clocks do not drift.

import type { Event, Scheduler } from "../../../../src/testing/time/scheduler.js";
import type { Clock } from "../../../../src/util/clock.js";

let scheduler: Scheduler | undefined;
let drawn = 0;

export function useClientTimeOf(simulated: Scheduler): void {
  scheduler = simulated;
  drawn = 0;
}

export const performance = { now: (): number => scheduler?.nowMs ?? 0 };

export { performance as Date };

/** The minimum delay of a Node.js timer. */
const SHORTEST_MS = 1;

export function setTimeout(run: () => void, delayMs: number): Event | undefined {
  return scheduler?.after(Math.max(delayMs, SHORTEST_MS), undefined, run);
}

export function clearTimeout(timer: Event | undefined): void {
  if (timer !== undefined) timer.cancelled = true;
}

export const systemClock: Pick<Clock, "nowMs" | "after"> = {
  nowMs: performance.now,
  after: (delayMs, run) => {
    const timer = setTimeout(run, delayMs);
    return () => clearTimeout(timer);
  },
};

export { systemClock as backgroundClock };

/** Returns a counter, because callers only need unique values. */
export function randomBytes(size: number): Buffer {
  drawn += 1;
  const bytes = Buffer.alloc(size);
  bytes.writeUInt32BE(drawn, size - 4);
  return bytes;
}
