// An event loop on simulated time. As in Node.js, timers run between the turns, so synchronous work delays them.

import type { Cancel, Clock } from "../../src/util/clock.js";
import { afterMicrotasks } from "../../src/util/microtask.js";

interface Timer {
  readonly atMs: number;
  run: (() => void) | undefined;
}

export class EventLoopClock implements Clock {
  #nowMs = 0;
  /** The earliest one is last. */
  readonly #timers: Timer[] = [];
  readonly #tasks: (() => void)[] = [];

  nowMs(): number {
    return this.#nowMs;
  }

  /** Stands for synchronous work. */
  spend(ms: number): void {
    this.#nowMs += ms;
  }

  soon(run: () => void): void {
    this.#tasks.push(run);
  }

  after(delayMs: number, run: () => void): Cancel {
    const timer: Timer = { atMs: this.#nowMs + Math.max(delayMs, 0.001), run };
    this.#timers.splice(this.#timers.findLastIndex(({ atMs }) => atMs > timer.atMs) + 1, 0, timer);
    return () => {
      timer.run = undefined;
    };
  }

  every(periodMs: number, run: () => void): Cancel {
    const repeat = (): void => {
      cancel = this.after(periodMs, repeat);
      run();
    };
    let cancel = this.after(periodMs, repeat);
    return () => cancel();
  }

  /** Turns the loop until the work has ended. */
  async run<T>(work: Promise<T>): Promise<T> {
    let hasEnded = false;
    const end = (): void => {
      hasEnded = true;
    };
    work.then(end, end);
    while (!hasEnded) {
      await perform(undefined);
      if (this.#tasks.length === 0) this.#nowMs = Math.max(this.#nowMs, this.#timers.at(-1)?.atMs ?? 0);
      const turnMs = this.#nowMs;
      while ((this.#timers.at(-1)?.atMs ?? Number.POSITIVE_INFINITY) <= turnMs)
        await perform(this.#timers.pop()?.run);
      for (const task of this.#tasks.splice(0)) await perform(task);
    }
    return work;
  }
}

/** Runs a callback and its promise reactions. */
function perform(callback: (() => void) | undefined): Promise<void> {
  callback?.();
  return new Promise((resolve) => afterMicrotasks(resolve));
}
