// Notices when the stream of a feed or a view falls silent. Nodes report progress every few seconds, so silence means a fault, or a
// large message on a slow link. To let that message arrive, the limit can double from one stream to the next.

import { type Backoff, fullBackoffMs } from "../../util/backoff.js";
import type { Cancel, Clock } from "../../util/clock.js";

/** Silence is counted in checks instead of time, so that a pause of this process is not blamed on the node. */
export const CHECK_MS = 1_000;

export class SilenceWatch {
  #doublings = 0;
  #remainingMs = 0;
  #cancelChecks: Cancel | undefined;

  constructor(
    private readonly timers: Pick<Clock, "every">,
    private readonly limits: Backoff,
  ) {}

  /** Calls `onSilence` when the limit has passed. The timer keeps the process alive, which the connections do not. */
  start(onSilence: () => void, limitMs: number = this.#limitMs): void {
    this.#remainingMs = limitMs;
    this.#cancelChecks = this.timers.every(CHECK_MS, () => {
      this.#remainingMs -= CHECK_MS;
      if (this.#remainingMs > 0) return;
      this.stop();
      onSilence();
    });
  }

  stop(): void {
    this.#cancelChecks?.();
  }

  /** @param isProgress whether the reader has got further, so that the shortest limit applies again */
  noteResponse(isProgress: boolean): void {
    if (isProgress) this.#doublings = 0;
    this.#remainingMs = this.#limitMs;
  }

  doubleLimit(): void {
    this.#doublings += 1;
  }

  get #limitMs(): number {
    return fullBackoffMs(this.limits, this.#doublings);
  }
}
