// Notices work that a sleeping replica does not finish. Without ticks, nothing would repeat a lost message or find a hanging disk.

import type { Cancel, Clock } from "../ports.js";

export interface WatchdogParts {
  readonly clock: Pick<Clock, "after" | "nowMs">;
  readonly timeoutMs: number;
  readonly isFinished: () => boolean;
  /** Called when the work has been found finished or overdue. */
  readonly checked: () => void;
}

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
    this.#cancelTimer ??= clock.after(timeoutMs, () => this.#check());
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

  #check(): void {
    const { clock, timeoutMs, isFinished, checked } = this.parts;
    const remainingMs = this.#busySinceMs + timeoutMs - clock.nowMs();
    this.#cancelTimer = undefined;
    if (isFinished()) this.#hasExpired = false;
    // Timers may fire slightly early relative to the clock.
    else if (remainingMs < 1) this.#hasExpired = true;
    else this.#cancelTimer = clock.after(remainingMs, () => this.#check());
    checked();
  }
}
