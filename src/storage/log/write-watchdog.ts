// Detects a stalled write. Writes are too frequent for a timer each, so a single timer checks the write in flight when it fires.

import type { Cancel, Clock } from "../../node/ports.js";

/** If a timer is late by more than this fraction of the limit, the process or machine was paused. */
const MAX_TIMER_DELAY = 0.25;

export class WriteWatchdog {
  #startedMs: number | undefined;
  #cancel: Cancel | undefined;

  /** `onStalled` is called when a write has been in flight for `limitMs`. */
  constructor(
    private readonly clock: Pick<Clock, "nowMs" | "after">,
    private readonly limitMs: number,
    private readonly onStalled: () => void,
  ) {}

  /** Starts watching a write. Only one write may be in flight at a time. */
  begin(): void {
    this.#startedMs = this.clock.nowMs();
    if (this.#cancel === undefined) this.#checkAfter(this.limitMs);
  }

  end(): void {
    this.#startedMs = undefined;
  }

  /** Stops watching, even if a write is in flight. */
  stop(): void {
    this.#startedMs = undefined;
    this.#cancel?.();
    this.#cancel = undefined;
  }

  #checkAfter(delayMs: number): void {
    const dueMs = this.clock.nowMs() + delayMs;
    this.#cancel = this.clock.after(delayMs, () => {
      this.#cancel = undefined;
      if (this.#startedMs === undefined) return;
      const nowMs = this.clock.nowMs();
      // The write may have finished during the pause, with its callback still queued, so restart its timeout.
      if (nowMs - dueMs > this.limitMs * MAX_TIMER_DELAY) this.#startedMs = nowMs;
      const remainingMs = this.#startedMs + this.limitMs - nowMs;
      // Timers may fire slightly early according to the clock.
      if (remainingMs >= 1) this.#checkAfter(remainingMs);
      else this.onStalled();
    });
  }
}
