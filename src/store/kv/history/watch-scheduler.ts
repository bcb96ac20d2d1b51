// Schedules the work of watches. One change can wake thousands of them, and the loss of a node can send as many here to catch up.
// Running them all at once would delay heartbeats and calls, so they run for a few milliseconds at a time, in arrival order.
//
// After a round of many watches, the next round waits in proportion to their number. Writes proceed meanwhile, and each watch then
// sends their events in one response, which costs both sides far less than a response for each.

import type { Clock } from "../../../raft/runtime/ports.js";

export const SLICE_MS = 5;
/** A response takes less than this, so that watches leave most of the time to writes and other calls. */
const PAUSE_PER_WATCH_MS = 0.05;
/** Rounds of fewer than 100 watches follow each other at once. */
const MIN_PAUSE_MS = 5;
const MAX_PAUSE_MS = 50;

export class WatchScheduler {
  readonly #waiting = new Set<() => void>();
  #isActive = false;
  /** Until this time, the watches of the first round start at once. */
  #directUntilMs = 0;
  #directCount = 0;

  constructor(private readonly clock: Pick<Clock, "nowMs" | "soon" | "after">) {}

  /** Whether any watches are waiting for their slice. */
  get areAwaited(): boolean {
    return this.#waiting.size > 0;
  }

  /** Call this before each piece of synchronous work. Returns undefined if the work can start now. */
  next(): Promise<void> | undefined {
    const nowMs = this.clock.nowMs();
    this.#activate(nowMs);
    if (nowMs >= this.#directUntilMs) return new Promise((resolve) => this.#waiting.add(resolve));
    this.#directCount += 1;
    return undefined;
  }

  /** Counts watches that have run within the slice of another one. */
  count(watches: number): void {
    this.#activate(this.clock.nowMs());
    this.#directCount += watches;
  }

  #activate(nowMs: number): void {
    if (this.#isActive) return;
    this.#isActive = true;
    this.#directUntilMs = nowMs + SLICE_MS;
    this.clock.soon(() => void this.#runRounds());
  }

  async #runRounds(): Promise<void> {
    const { clock } = this;
    this.#directUntilMs = Number.NEGATIVE_INFINITY;
    let sliceEndMs = clock.nowMs() + SLICE_MS;
    do {
      const round = [...this.#waiting];
      for (const begin of round) {
        if (clock.nowMs() >= sliceEndMs) {
          await new Promise<void>((resolve) => clock.soon(resolve));
          sliceEndMs = clock.nowMs() + SLICE_MS;
        }
        this.#waiting.delete(begin);
        begin();
        // Let the watch do its work before checking the time again.
        await Promise.resolve();
      }
      const pauseMs = Math.min((this.#directCount + round.length) * PAUSE_PER_WATCH_MS, MAX_PAUSE_MS);
      this.#directCount = 0;
      if (pauseMs >= MIN_PAUSE_MS) await new Promise<void>((resolve) => clock.after(pauseMs, resolve));
    } while (this.#waiting.size > 0 || this.#directCount > 0);
    this.#isActive = false;
  }
}
