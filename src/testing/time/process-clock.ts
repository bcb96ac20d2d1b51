// The clock of one simulated process. It can run fast, run slow, or stop.

import { EARLIEST_CLOCK_MS } from "../../raft/runtime/snapshots/jump-clock.js";
import type { Cancel, Clock } from "../../util/clock.js";
import type { Event, Process, Scheduler } from "./scheduler.js";

interface Timer {
  dueMs: number;
  readonly periodMs: number | undefined;
  readonly run: () => void;
  event: Event | undefined;
}

/** The shortest delay. Without it, a remainder left by rounding might never elapse. */
const FINEST_MS = 0.001;
const MAX_SKEW_MS = 1_500;

export class ProcessClock implements Clock {
  #rate = 1;
  /** This clock's reading when the scheduler's time was `#trueMs`. */
  #shownMs: number;
  #trueMs: number;
  /** Processes disagree about the time of day, as about the steady time. */
  readonly #skewMs: number;
  readonly #timers = new Set<Timer>();

  constructor(
    private readonly scheduler: Scheduler,
    private readonly process: Process,
    startMs: number,
  ) {
    this.#shownMs = startMs;
    this.#skewMs = startMs % MAX_SKEW_MS;
    this.#trueMs = scheduler.nowMs;
  }

  nowMs(): number {
    return this.#shownMs + (this.scheduler.nowMs - this.#trueMs) * this.#rate;
  }

  wallClockMs(): number {
    return EARLIEST_CLOCK_MS + this.scheduler.nowMs + this.#skewMs;
  }

  /** Sets the speed relative to the scheduler's time. 0 stops the clock. */
  setRate(rate: number): void {
    this.#shownMs = this.nowMs();
    this.#trueMs = this.scheduler.nowMs;
    this.#rate = rate;
    for (const timer of this.#timers) this.#schedule(timer);
  }

  after(delayMs: number, run: () => void): Cancel {
    return this.#add({
      dueMs: this.nowMs() + (delayMs > 0 ? Math.max(delayMs, FINEST_MS) : 0),
      periodMs: undefined,
      run,
      event: undefined,
    });
  }

  every(periodMs: number, run: () => void): Cancel {
    return this.#add({ dueMs: this.nowMs() + periodMs, periodMs, run, event: undefined });
  }

  soon(run: () => void): void {
    this.scheduler.soon(this.process, run);
  }

  #add(timer: Timer): Cancel {
    this.#timers.add(timer);
    this.#schedule(timer);
    return () => {
      this.#timers.delete(timer);
      if (timer.event !== undefined) timer.event.cancelled = true;
    };
  }

  #schedule(timer: Timer): void {
    if (timer.event !== undefined) timer.event.cancelled = true;
    timer.event = undefined;
    if (this.#rate === 0) return;
    const waitMs = Math.max(timer.dueMs - this.nowMs(), 0) / this.#rate;
    timer.event = this.scheduler.after(waitMs, this.process, () => this.#fire(timer));
  }

  #fire(timer: Timer): void {
    if (!this.#timers.has(timer)) return;
    if (timer.periodMs === undefined) {
      this.#timers.delete(timer);
    } else {
      timer.dueMs = this.nowMs() + timer.periodMs;
      this.#schedule(timer);
    }
    timer.run();
  }
}
