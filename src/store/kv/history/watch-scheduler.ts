// Schedules the work of watches. One change can wake thousands of them, and the loss of a node can send as many here to catch up.
// Running them all at once would delay heartbeats and calls, so they run in the slices of a lane, in arrival order.
//
// After a round of many watches, the next round waits in proportion to their number. Writes proceed meanwhile, and each watch then
// sends their events in one response, which costs both sides far less than a response for each.

import type { Clock } from "../../../util/clock.js";
import { Lane } from "../../../util/lane.js";

/** A response takes less than this, so that watches leave most of the time to writes and other calls. */
const PAUSE_PER_WATCH_MS = 0.05;
/** Rounds of fewer than 100 watches follow each other at once. */
const MIN_PAUSE_MS = 5;
const MAX_PAUSE_MS = 50;

export class WatchScheduler {
  readonly lane: Lane;
  readonly #waiting = new Set<() => void>();
  #isActive = false;
  /** Defined until the rounds begin. Watches start at once until that slice is over. */
  #isFirstSliceOver: (() => boolean) | undefined;
  #directCount = 0;

  constructor(private readonly clock: Pick<Clock, "nowMs" | "soon" | "after">) {
    this.lane = Lane.of(clock, "responses");
  }

  /** Whether any watches are waiting for their slice. */
  get areAwaited(): boolean {
    return this.#waiting.size > 0;
  }

  /** Call this before each piece of synchronous work. Returns undefined if the work can start now. */
  next(): Promise<void> | undefined {
    this.#activate();
    if (this.#isFirstSliceOver?.() !== false) return new Promise((resolve) => this.#waiting.add(resolve));
    this.#directCount += 1;
    return undefined;
  }

  /** Counts watches that have run within the slice of another one. */
  count(watches: number): void {
    this.#activate();
    this.#directCount += watches;
  }

  #activate(): void {
    if (this.#isActive) return;
    this.#isActive = true;
    this.#isFirstSliceOver = this.lane.slice();
    this.clock.soon(() => void this.#runRounds());
  }

  async #runRounds(): Promise<void> {
    const { clock, lane } = this;
    this.#isFirstSliceOver = undefined;
    let isOver = lane.slice();
    do {
      const round = [...this.#waiting];
      for (const begin of round) {
        if (isOver()) {
          await lane.next();
          isOver = lane.slice();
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
