// Detects a stalled write. Writes are too frequent for a timer each, so a write only notes its start, and one timer checks the write
// in flight. Only the time for which the disk has had the write counts.

import type { Cancel, Clock } from "../../../util/clock.js";

/** If a timer is late by more than this fraction of the limit, the process or machine was paused. */
const MAX_TIMER_DELAY = 0.25;
const CHECK_INTERVAL_MS = 1_000;
const MIN_CHECKS = 4;

export interface WriteWatchdogOptions {
  readonly clock: Pick<Clock, "nowMs" | "after">;
  readonly limitMs: number;
  /** Whether the write in flight waits for Node's thread pool. */
  readonly isWaitingForThread: () => boolean;
  /** Called when a write has been with the disk for `limitMs`. */
  readonly onStalled: () => void;
}

export class WriteWatchdog {
  #startedMs: number | undefined;
  #cancel: Cancel | undefined;

  constructor(private readonly options: WriteWatchdogOptions) {}

  /** Starts watching a write. Only one write may be in flight at a time. */
  begin(): void {
    this.#startedMs = this.options.clock.nowMs();
    if (this.#cancel === undefined) this.#checkWithin(this.options.limitMs);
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

  #checkWithin(remainingMs: number): void {
    const { clock, limitMs } = this.options;
    const delayMs = Math.min(remainingMs, CHECK_INTERVAL_MS, limitMs / MIN_CHECKS);
    const dueMs = clock.nowMs() + delayMs;
    this.#cancel = clock.after(delayMs, () => this.#check(dueMs));
  }

  #check(dueMs: number): void {
    const { clock, limitMs, isWaitingForThread, onStalled } = this.options;
    this.#cancel = undefined;
    if (this.#startedMs === undefined) return;
    const nowMs = clock.nowMs();
    // After a pause, the write may have finished with its callback still queued.
    if (nowMs - dueMs > limitMs * MAX_TIMER_DELAY || isWaitingForThread()) this.#startedMs = nowMs;
    const remainingMs = this.#startedMs + limitMs - nowMs;
    // Timers may fire slightly early according to the clock.
    if (remainingMs >= 1) this.#checkWithin(remainingMs);
    else onStalled();
  }
}
