// Converts real time into Raft ticks. After the event loop stalls, most overdue ticks are skipped: the heartbeats that arrived
// meanwhile are still unread, and a burst of ticks would cause a needless election. Skipping ticks can only delay an election.

import type { Cancel, Clock } from "../../util/clock.js";

export interface TickerOptions {
  readonly clock: Clock;
  readonly tickIntervalMs: number;
  /** Maximum number of ticks counted at once after a stall. The rest are skipped. */
  readonly maxTicksAtOnce: number;
  /** Called when ticks are due. The node must `take` them in its own cycle. */
  readonly wake: () => void;
  readonly stalled: (stalledMs: number, skippedTicks: number) => void;
}

/** If the timer first fires before this fraction of an interval, it only sets the phase and does not count as a tick. */
const FIRST_TICK = 0.9;

export class Ticker {
  #lastMs = 0;
  #isStarting = false;
  #due = 0;
  #cancel: Cancel | undefined;

  constructor(private readonly options: TickerOptions) {}

  start(): void {
    const { clock, tickIntervalMs } = this.options;
    this.#lastMs = clock.nowMs();
    this.#isStarting = true;
    this.#cancel = clock.every(tickIntervalMs, () => this.#fire());
  }

  stop(): void {
    this.#cancel?.();
    this.#cancel = undefined;
    this.#due = 0;
  }

  get isDue(): boolean {
    return this.#due > 0;
  }

  /** Returns the number of ticks to count now. Ticks missed while the disk blocked the node do not accumulate. */
  take(): number {
    const due = Math.min(this.#due, this.options.maxTicksAtOnce);
    this.#due = 0;
    return due;
  }

  #fire(): void {
    const { clock, tickIntervalMs, maxTicksAtOnce } = this.options;
    const nowMs = clock.nowMs();
    const isEarly = this.#isStarting && nowMs - this.#lastMs < FIRST_TICK * tickIntervalMs;
    this.#isStarting = false;
    if (isEarly) {
      this.#lastMs = nowMs;
      return;
    }
    // Timers jitter. Rounding keeps an early timer from losing a tick and a late one from counting two.
    const elapsed = Math.max(Math.round((nowMs - this.#lastMs) / tickIntervalMs), 0);
    if (elapsed === 0) return;
    const skipped = Math.max(elapsed - maxTicksAtOnce, 0);
    if (elapsed > 1) this.options.stalled(nowMs - this.#lastMs - tickIntervalMs, skipped);
    this.#lastMs = skipped > 0 ? nowMs : this.#lastMs + elapsed * tickIntervalMs;
    this.#due += elapsed - skipped;
    this.options.wake();
  }
}
