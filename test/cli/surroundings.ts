// Replaces parts of a command's environment until the test ends: the process, Node's built-in modules and time.

import dns from "node:dns";
import { syncBuiltinESMExports } from "node:module";
import timers from "node:timers/promises";
import { afterEach, beforeEach, onTestFinished, vi } from "vitest";
import { delay } from "../../src/util/delay.js";
import { systemClock } from "../../src/util/system-clock.js";
import { SIMULATED_TIMERS } from "../support/simulated-time.js";

/** Replaces a property, including for modules that import it by name. */
export function replace<Owner extends object>(owner: Owner, name: keyof Owner, value: unknown): void {
  const real = Object.getOwnPropertyDescriptor(owner, name);
  Object.defineProperty(owner, name, { value, configurable: true, enumerable: true, writable: true });
  syncBuiltinESMExports();
  onTestFinished(() => {
    if (real === undefined) Reflect.deleteProperty(owner, name);
    else Object.defineProperty(owner, name, real);
    syncBuiltinESMExports();
  });
}

/** Makes every host name unknown in the tests of the calling file, without asking a name server. */
export function resolveNoNames(): void {
  beforeEach(() =>
    replace(dns, "lookup", (_name: string, _options: unknown, done: (error: Error) => void) =>
      setImmediate(done, systemError("ENOTFOUND")),
    ),
  );
}

/** Fakes timers, including those of `node:timers/promises`, which vitest does not fake. */
export function simulateTime(): void {
  vi.useFakeTimers(SIMULATED_TIMERS);
  onTestFinished(() => void vi.useRealTimers());
  replace(timers, "setTimeout", async (ms: number, _: undefined, options?: { signal?: AbortSignal }) => {
    await delay(systemClock, ms, options?.signal);
    options?.signal?.throwIfAborted();
  });
}

/** Runs every test of the calling file with fake timers, and restores all mocks after each. */
export function simulateTimeInEachTest(): void {
  beforeEach(() => void vi.useFakeTimers(SIMULATED_TIMERS));
  afterEach(() => void vi.useRealTimers().restoreAllMocks());
}

/**
 * Isolates events that the test runner also listens to, such as `exit` and `message`.
 * @returns a function that emits the event only to listeners added from now on, which are removed when the test ends
 */
export function emitterOf(event: string): (...args: readonly unknown[]) => void {
  const events: NodeJS.EventEmitter = process;
  const before = events.listeners(event);
  const added = () => events.listeners(event).filter((listener) => !before.includes(listener));
  onTestFinished(() => {
    for (const listener of added()) Reflect.apply(events.off, events, [event, listener]);
  });
  return (...args) => {
    for (const listener of added()) listener(...args);
  };
}

/** Returns an error shaped like a system error. */
export function systemError(code: string): Error {
  return Object.assign(new Error(`${code}: injected by the test`), { code, syscall: "test" });
}
