// Gives one call of a state machine its own clocks and Math.random. Replicas in one process share the real clock, and often run
// within the same millisecond. With different, seeded values, a state machine that depends on them diverges in every run.

import { afterMicrotasks } from "../../util/microtask.js";
import { Random } from "../time/random.js";

export class Ambient {
  /** The sources that the call has read, such as `Date.now()`. */
  readonly reads = new Set<string>();
  readonly #random: Random;
  readonly #stepMs: number;
  #nowMs: number;

  constructor(nowMs: number, seed: number) {
    this.#nowMs = nowMs;
    this.#random = new Random(seed);
    this.#stepMs = this.#random.int(1, 50);
  }

  /**
   * Runs `call` with the globals replaced. They are restored when it completes or first waits for the event loop, so unrelated
   * code never sees them.
   */
  run<T>(call: () => T): T {
    const leave = enter(this);
    let result: T | undefined;
    try {
      result = call();
      return result;
    } finally {
      if (result instanceof Promise) {
        result.then(leave, leave);
        afterMicrotasks(leave);
      } else {
        leave();
      }
    }
  }

  /** Every read advances the clock, so measured durations differ between replicas and busy loops end. */
  time(source: string): number {
    this.reads.add(source);
    this.#nowMs += this.#stepMs;
    return this.#nowMs;
  }

  random(): number {
    this.reads.add("Math.random()");
    return this.#random.float();
  }
}

let current: Ambient | undefined;
let restoreGlobals: (() => void) | undefined;

function enter(ambient: Ambient): () => void {
  current = ambient;
  restoreGlobals ??= replaceGlobals();
  return () => {
    if (current !== ambient) return;
    current = undefined;
    restoreGlobals?.();
    restoreGlobals = undefined;
  };
}

/** The replacements fall back to the originals, because a module that is loaded during a call may keep them. */
function replaceGlobals(): () => void {
  const { now } = Date;
  const { random } = Math;
  const performanceNow = performance.now.bind(performance);
  const SimulatedDate = new Proxy(Date, {
    construct: (target, args, newTarget) =>
      Reflect.construct(
        target,
        args.length === 0 && current ? [current.time("new Date()")] : args,
        newTarget,
      ),
  });
  const restorers = [
    replace(Date, "now", () => current?.time("Date.now()") ?? now()),
    replace(Date.prototype, "constructor", SimulatedDate),
    replace(globalThis, "Date", SimulatedDate),
    replace(performance, "now", () => current?.time("performance.now()") ?? performanceNow()),
    replace(Math, "random", () => current?.random() ?? random()),
  ];
  return () => {
    for (const restore of restorers) restore();
  };
}

function replace(target: object, key: string, value: unknown): () => void {
  const original = Object.getOwnPropertyDescriptor(target, key);
  Reflect.defineProperty(target, key, { value, configurable: true, writable: true });
  return () => {
    if (original === undefined) Reflect.deleteProperty(target, key);
    else Reflect.defineProperty(target, key, original);
  };
}
