// Lets the calls of a client share their retries while no node can be reached. If each polled every node, an outage would cost the
// program many times the CPU time of its ordinary work.
//
// So only one call retries at a time, and serves as the probe of the others. They all continue when it reaches a node.

import type { Cancel } from "../util/clock.js";
import { systemClock } from "../util/system-clock.js";

/** A probing call that has not come back after this long may be running on a node, so the others stop waiting for it. */
const PROBE_MS = 250;

export class Outage {
  /** Each wakes a call. */
  readonly #waiting = new Set<() => void>();
  /** The call that has failed last. It probes next, so that a new call keeps its short pauses. */
  #latest: (() => void) | undefined;
  #timer: { readonly atMs: number; readonly cancel: Cancel } | undefined;

  /**
   * Call this when a call has tried all nodes, and reached none.
   * @param pauseMs how long it would pause if it were the only one
   * @returns the function to call when it stops waiting, for whatever reason
   */
  wait(pauseMs: number, wake: () => void): Cancel {
    this.#waiting.add(wake);
    this.#latest = wake;
    this.#wakeWithin(pauseMs);
    return () => {
      this.#waiting.delete(wake);
      if (this.#waiting.size === 0) this.#stopTimer();
    };
  }

  /** Call this when a call has reached a node. */
  end(): void {
    if (this.#waiting.size === 0) return;
    this.#stopTimer();
    for (const wake of this.#waiting) wake();
    this.#waiting.clear();
  }

  #wakeWithin(delayMs: number): void {
    const atMs = systemClock.nowMs() + delayMs;
    if (this.#timer !== undefined && this.#timer.atMs <= atMs) return;
    this.#stopTimer();
    this.#timer = { atMs, cancel: systemClock.after(delayMs, () => this.#wakeOne()) };
  }

  #wakeOne(): void {
    const latest = this.#latest;
    this.#timer = undefined;
    this.#latest = undefined;
    if (latest === undefined) {
      this.end();
      return;
    }
    const [wake = latest] = this.#waiting.has(latest) ? [latest] : this.#waiting;
    this.#waiting.delete(wake);
    if (this.#waiting.size > 0) this.#wakeWithin(PROBE_MS);
    wake();
  }

  #stopTimer(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }
}
