// Takes the place of time and chance for the product's client: of the globals that it uses, of src/node/loop/system-clock.ts, and of
// node:crypto. Its programs never stand still, and their clocks go right.

import type { Clock } from "../../../src/node/ports.js";
import type { Event, Scheduler } from "../../../src/testing/time/scheduler.js";

let scheduler: Scheduler | undefined;
let drawn = 0;

export function useClientTimeOf(simulated: Scheduler): void {
  scheduler = simulated;
  drawn = 0;
}

export const performance = { now: (): number => scheduler?.nowMs ?? 0 };

export { performance as Date };

/** No timer of Node.js fires any earlier. */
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

/** Never the same twice: that is all that is asked of it. */
export function randomBytes(size: number): Buffer {
  drawn += 1;
  const bytes = Buffer.alloc(size);
  bytes.writeUInt32BE(drawn, size - 4);
  return bytes;
}
