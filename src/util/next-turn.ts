// A loop that catches the error of a call and repeats it never lets the event loop turn, unless the call waits before it fails.

import type { Clock } from "./clock.js";

type TurnClock = Pick<Clock, "isReal" | "nowMs" | "after">;

/** A browser has no `setImmediate`. Fake timers that a test installs later must not hold back errors. */
const defer: (run: () => void) => unknown = globalThis.setImmediate ?? setTimeout;

/** Simulated time may stand still while a test awaits an error, so only this many failures at one instant count as a loop. */
const MAX_FAILURES_PER_INSTANT = 1_000;
const SIMULATED_PAUSE_MS = 100;

const instants = new WeakMap<TurnClock, { readonly atMs: number; readonly failures: number }>();

/** Lets other work run before a call ends without having done anything. */
export function nextTurn(clock: TurnClock): Promise<void> {
  return new Promise((resolve) => {
    if (clock.isReal === true) defer(resolve);
    else if (countFailure(clock) > MAX_FAILURES_PER_INSTANT) clock.after(SIMULATED_PAUSE_MS, resolve);
    else resolve();
  });
}

export async function rejectLater(clock: TurnClock, error: unknown): Promise<never> {
  await nextTurn(clock);
  throw error;
}

/** Settles as `call` does, but lets other work run before it rejects. */
export function rejectingLater<T>(clock: TurnClock, call: Promise<T>): Promise<T> {
  return call.catch((error: unknown) => rejectLater(clock, error));
}

function countFailure(clock: TurnClock): number {
  const atMs = clock.nowMs();
  const last = instants.get(clock);
  const failures = last?.atMs === atMs ? last.failures + 1 : 1;
  instants.set(clock, { atMs, failures });
  return failures;
}
