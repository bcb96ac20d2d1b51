// Notices work that a sleeping replica does not finish. Without ticks, nothing would repeat a lost message or find a hanging disk.

import type { Cancel, Clock } from "../../../util/clock.js";

export interface WatchdogParts {
  readonly clock: Pick<Clock, "after" | "nowMs">;
  readonly timeoutMs: number;
  readonly isFinished: () => boolean;
  /** Called when the work has been found finished or overdue. */
  readonly checked: () => void;
}

/** A write passes through about this many iterations of the event loops. */
const ITERATIONS = 10;
/** A late event loop extends the timeout by at most this multiple. */
const MAX_EXTENSION = 5;

export class Watchdog {
  #busySinceMs = 0;
  #hasExpired = false;
  #hasFailed = false;
  #cancelTimer: Cancel | undefined;

  constructor(private readonly parts: WatchdogParts) {}

  get isOverdue(): boolean {
    return this.#hasFailed || (this.#hasExpired && !this.parts.isFinished());
  }

  /** Must be called before the replica takes on work. */
  watch(): void {
    const { clock, timeoutMs, isFinished } = this.parts;
    const isNewWork = isFinished();
    if (isNewWork) this.#hasExpired = false;
    if (isNewWork || this.#cancelTimer === undefined) this.#busySinceMs = clock.nowMs();
    if (this.#cancelTimer === undefined) this.#checkAfter(timeoutMs);
  }

  /** Records that a message or a call has failed, which counts as overdue at once. */
  failed(): void {
    this.#hasFailed = true;
  }

  stop(): void {
    this.#hasFailed = false;
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
    this.#hasExpired = false;
  }

  #checkAfter(delayMs: number): void {
    const { clock } = this.parts;
    const dueMs = clock.nowMs() + delayMs;
    this.#cancelTimer = clock.after(delayMs, () => this.#check(clock.nowMs() - dueMs));
  }

  #check(lateMs: number): void {
    const { clock, timeoutMs, isFinished, checked } = this.parts;
    // In an overloaded process all work is slow, and heartbeats would make it slower.
    const extensionMs = Math.min(ITERATIONS * Math.max(lateMs, 0), MAX_EXTENSION * timeoutMs);
    const remainingMs = this.#busySinceMs + timeoutMs + extensionMs - clock.nowMs();
    this.#cancelTimer = undefined;
    if (isFinished()) this.#hasExpired = false;
    // Timers may fire slightly early relative to the clock.
    else if (remainingMs < 1) this.#hasExpired = true;
    else this.#checkAfter(remainingMs);
    checked();
  }
}
