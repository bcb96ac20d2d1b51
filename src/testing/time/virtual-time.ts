// A scheduler that drives itself. Work that needs no time runs at once. Time advances only while a test is waiting for something,
// and stops at the instant the wait ends, so the test continues at the same point in every run.

import { endsWithin } from "../../util/delay.js";
import { systemClock } from "../../util/system-clock.js";
import { drainMicrotasks } from "./microtasks.js";
import { type Event, type Process, Scheduler } from "./scheduler.js";

/** More events than this at one instant are taken for an endless loop. */
const MAX_EVENTS_PER_INSTANT = 1_000_000;
/** The real time that a state machine may take for one call. */
const MAX_HOLD_MS = 60_000;

interface Waiter {
  readonly isDone: () => boolean;
  readonly untilMs: number;
  readonly resolve: (isDone: boolean) => void;
  readonly reject: (error: unknown) => void;
}

export class VirtualTime extends Scheduler {
  readonly #waiters = new Set<Waiter>();
  readonly #holds = new Map<Promise<unknown>, string>();
  readonly #afterWaiters: (() => void)[] = [];
  #isDriving = false;
  #hasNewWork = false;

  override at(atMs: number, owner: Process | undefined, run: () => void): Event {
    if (atMs <= this.nowMs) this.#wake();
    return super.at(atMs, owner, run);
  }

  /** Advances the time until `isDone` returns true, or by `maxMs` at most. Resolves with its last result. */
  advanceUntil(isDone: () => boolean, maxMs: number): Promise<boolean> {
    return new Promise((resolve, reject) => {
      this.#waiters.add({ isDone, untilMs: this.nowMs + maxMs, resolve, reject });
      this.#wake();
    });
  }

  /** Runs no event until `work` has settled. Real I/O then takes no simulated time, and cannot change the order of events. */
  hold(name: string, work: Promise<unknown>): void {
    const release = (): boolean => this.#holds.delete(work);
    this.#holds.set(work, name);
    work.then(release, release);
  }

  /** Calls `run` at this instant, but only when no event is left, and the tests whose waits have ended have continued. */
  afterWaiters(run: () => void): void {
    this.#afterWaiters.push(run);
    this.#wake();
  }

  #wake(): void {
    this.#hasNewWork = true;
    if (this.#isDriving) return;
    this.#isDriving = true;
    void this.#drive();
  }

  async #drive(): Promise<void> {
    try {
      await drainMicrotasks();
      while (this.#hasNewWork || this.#waiters.size > 0) {
        await this.#settle();
        const hasReleased = this.#releaseWaiters();
        if (hasReleased) await drainMicrotasks();
        for (const run of this.#afterWaiters.splice(0)) run();
        if (!hasReleased && !this.#hasNewWork && this.#waiters.size > 0)
          await this.step(this.#earliestLimitMs());
      }
    } catch (error) {
      // With no test waiting, an unhandled rejection is the only way to report it.
      if (this.#waiters.size === 0) throw error;
      for (const { reject } of this.#waiters) reject(error);
      this.#waiters.clear();
    } finally {
      this.#isDriving = false;
    }
  }

  /** Runs all events of the current instant. */
  async #settle(): Promise<void> {
    for (let events = 0; events < MAX_EVENTS_PER_INSTANT; events += 1) {
      if (this.#holds.size > 0) await this.#awaitHolds();
      this.#hasNewWork = false;
      if (!this.isDue) return;
      await this.step(this.nowMs);
    }
    throw new Error("the cluster never becomes idle: a loop that sends commands must sleep between them");
  }

  async #awaitHolds(): Promise<void> {
    for (const [work, name] of this.#holds) {
      if (!(await endsWithin(systemClock, MAX_HOLD_MS, Promise.allSettled([work])))) {
        this.#holds.delete(work);
        throw new Error(`${name} did not finish within ${MAX_HOLD_MS / 1_000} s of real time`);
      }
      await drainMicrotasks();
    }
  }

  /** Returns whether any wait has ended. */
  #releaseWaiters(): boolean {
    const before = this.#waiters.size;
    for (const waiter of this.#waiters) {
      const isDone = waiter.isDone();
      if (!isDone && this.nowMs < waiter.untilMs) continue;
      this.#waiters.delete(waiter);
      waiter.resolve(isDone);
    }
    return this.#waiters.size < before;
  }

  #earliestLimitMs(): number {
    let earliestMs = Number.POSITIVE_INFINITY;
    for (const { untilMs } of this.#waiters) earliestMs = Math.min(earliestMs, untilMs);
    return earliestMs;
  }
}
