// A loop that catches the error of a call and repeats it never lets the event loop turn, unless the call waits before it fails.
// Only a long series of failures waits, so a single error keeps its order and needs no timer.

import type { Clock } from "./clock.js";

type TurnClock = Pick<Clock, "isReal" | "nowMs" | "after">;

/** A browser has no `setImmediate`. Fake timers that a test installs later must not hold back errors. */
const defer: (run: () => void) => unknown = globalThis.setImmediate ?? setTimeout;

/** A loop takes about a millisecond for this many. */
const MAX_FAILURES_PER_TURN = 16;
/** Simulated time may stand still while a test awaits an error, so only this many failures at one instant count as a loop. */
const MAX_FAILURES_PER_INSTANT = 1_000;
const SIMULATED_PAUSE_MS = 100;

const instants = new WeakMap<TurnClock, { readonly atMs: number; readonly failures: number }>();
let failuresInTurn = 0;

/** Await it before a call ends without having done anything. It lets other work run if many calls have just ended so. */
export function nextTurn(clock: TurnClock): Promise<void> {
  return new Promise((resolve) => {
    if (clock.isReal === true) {
      if (countFailureInTurn() > MAX_FAILURES_PER_TURN) defer(resolve);
      else resolve();
    } else if (countFailure(clock) > MAX_FAILURES_PER_INSTANT) clock.after(SIMULATED_PAUSE_MS, resolve);
    else resolve();
  });
}

export async function rejectLater(clock: TurnClock, error: unknown): Promise<never> {
  await nextTurn(clock);
  throw error;
}

/** Settles as `call` does, but awaits `nextTurn` before it rejects. */
export function rejectingLater<T>(clock: TurnClock, call: Promise<T>): Promise<T> {
  return call.catch((error: unknown) => rejectLater(clock, error));
}

/** Passes each promise that a method of a class returns through `rejectingLater`. */
export function rejectLaterInMethods(clock: TurnClock, prototype: object): void {
  for (const [name, { value: method }] of Object.entries(Object.getOwnPropertyDescriptors(prototype))) {
    if (name === "constructor" || typeof method !== "function") continue;
    const yielding = function (this: unknown, ...args: unknown[]): unknown {
      const result: unknown = method.apply(this, args);
      return result instanceof Promise ? rejectingLater(clock, result) : result;
    };
    Object.defineProperty(prototype, name, { value: yielding });
  }
}

function countFailureInTurn(): number {
  if (failuresInTurn === 0) {
    defer(() => {
      failuresInTurn = 0;
    });
  }
  failuresInTurn += 1;
  return failuresInTurn;
}

function countFailure(clock: TurnClock): number {
  const atMs = clock.nowMs();
  const last = instants.get(clock);
  const failures = last?.atMs === atMs ? last.failures + 1 : 1;
  instants.set(clock, { atMs, failures });
  return failures;
}
