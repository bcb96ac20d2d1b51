// Schedules the work of watches. One change can wake thousands of them, and the loss of a node can send as many here to catch up.
// Running them all at once would delay heartbeats and calls, so they run for a few milliseconds at a time, in arrival order.

import type { Clock } from "../../../node/ports.js";

const TURN_MS = 5;

export class WatchTurns {
  readonly #waiting = new Set<() => void>();
  /** When watches started working in this turn of the event loop. Undefined if none has. */
  #begunMs: number | undefined;

  constructor(private readonly clock: Pick<Clock, "nowMs" | "soon">) {}

  /** Whether any watches are waiting for their turn. */
  get areAwaited(): boolean {
    return this.#waiting.size > 0;
  }

  /** Call this before each piece of synchronous work. Returns undefined if the work can start now. */
  next(): Promise<void> | undefined {
    if (this.#begunMs === undefined) {
      this.#begunMs = this.clock.nowMs();
      this.clock.soon(() => void this.#runWaiting());
    }
    if (this.#waiting.size === 0 && !this.#isOver(this.#begunMs)) return undefined;
    return new Promise((resolve) => this.#waiting.add(resolve));
  }

  #isOver(begunMs: number): boolean {
    return this.clock.nowMs() - begunMs >= TURN_MS;
  }

  async #runWaiting(): Promise<void> {
    let begunMs = this.clock.nowMs();
    // The iteration includes watches that are added meanwhile.
    for (const begin of this.#waiting) {
      if (this.#isOver(begunMs)) {
        await new Promise<void>((resolve) => this.clock.soon(resolve));
        begunMs = this.clock.nowMs();
      }
      this.#waiting.delete(begin);
      begin();
      // Let the watch do its work before checking the time again.
      await Promise.resolve();
    }
    this.#begunMs = undefined;
  }
}
