// A clock that advances only when a test advances it.

import { EARLIEST_CLOCK_MS } from "../raft/runtime/snapshots/jump-clock.js";
import type { Cancel, Clock } from "../util/clock.js";
import { drainMicrotasks } from "./time/microtasks.js";

interface Timer {
  atMs: number;
  readonly periodMs: number | undefined;
  readonly run: () => void;
}

/** A `Clock` for tests of a single component. For whole clusters, use `testCluster`. */
export class ManualClock implements Clock {
  #nowMs = 1_000;
  #soon: (() => void)[] = [];
  readonly #timers = new Set<Timer>();

  nowMs(): number {
    return this.#nowMs;
  }

  /** @internal */
  wallClockMs(): number {
    return EARLIEST_CLOCK_MS + this.#nowMs;
  }

  after(delayMs: number, run: () => void): Cancel {
    return this.#add({ atMs: this.#nowMs + Math.max(delayMs, 0), periodMs: undefined, run });
  }

  every(periodMs: number, run: () => void): Cancel {
    return this.#add({ atMs: this.#nowMs + periodMs, periodMs, run });
  }

  soon(run: () => void): void {
    this.#soon.push(run);
  }

  /** The number of active timers. */
  get timerCount(): number {
    return this.#timers.size;
  }

  /** Runs all work that needs no time to pass: cycles of nodes, message deliveries, log writes and promise callbacks. */
  async settle(): Promise<void> {
    for (let rounds = 0; rounds < 10_000; rounds += 1) {
      await drainMicrotasks();
      const due = this.#soon;
      if (due.length === 0) return;
      this.#soon = [];
      for (const run of due) run();
    }
    throw new Error("work is still being scheduled after 10,000 rounds without time passing");
  }

  /** Advances the time by `durationMs`, and fires the timers that become due in order. */
  async advance(durationMs: number): Promise<void> {
    const endMs = this.#nowMs + durationMs;
    await this.settle();
    for (let next = this.#earliest(endMs); next !== undefined; next = this.#earliest(endMs)) {
      this.#nowMs = Math.max(this.#nowMs, next.atMs);
      this.#fire(next);
      await this.settle();
    }
    this.#nowMs = Math.max(this.#nowMs, endMs);
  }

  /** Advances the time without firing timers, as a slow synchronous call does. */
  jump(durationMs: number): void {
    this.#nowMs += durationMs;
  }

  /** Simulates a blocked event loop: the time advances, then each overdue timer fires once. */
  async stall(durationMs: number): Promise<void> {
    await this.settle();
    this.#nowMs += durationMs;
    for (const timer of [...this.#timers]) {
      if (this.#timers.has(timer) && timer.atMs <= this.#nowMs) this.#fire(timer);
    }
    await this.settle();
  }

  #fire(timer: Timer): void {
    if (timer.periodMs === undefined) this.#timers.delete(timer);
    else timer.atMs = this.#nowMs + timer.periodMs;
    timer.run();
  }

  #earliest(untilMs: number): Timer | undefined {
    let earliest: Timer | undefined;
    for (const timer of this.#timers) {
      if (timer.atMs <= untilMs && (earliest === undefined || timer.atMs < earliest.atMs)) earliest = timer;
    }
    return earliest;
  }

  #add(timer: Timer): Cancel {
    this.#timers.add(timer);
    return () => {
      this.#timers.delete(timer);
    };
  }
}
