// The time by which leases expire. It never runs faster than the node's clock, and it skips stalls of the process.

import type { Cancel, Clock } from "../util/clock.js";

export const TICK_MS = 100;
/** A lease expires this long after its deadline. It covers renewals that wait in a socket, and shared confirmations. */
export const GRACE_MS = 500;
/** A stall counts as at most this long, so that the renewals which arrived during it are read before any lease expires. */
const MAX_STEP_MS = 2 * TICK_MS;

export class LeaseClock {
  readonly stop: Cancel;
  #countedMs = 0;
  #tickedMs: number;
  #maxStepMs = MAX_STEP_MS;

  /** @param isPaused is asked at each tick whether the time until the next one is skipped */
  constructor(
    private readonly clock: Clock,
    onTick: () => void,
    isPaused?: () => boolean,
  ) {
    this.#tickedMs = clock.nowMs();
    this.stop = clock.every(TICK_MS, () => {
      this.#countedMs = this.nowMs();
      this.#tickedMs = clock.nowMs();
      this.#maxStepMs = isPaused?.() === true ? 0 : MAX_STEP_MS;
      onTick();
    });
  }

  nowMs(): number {
    return this.#countedMs + Math.min(this.clock.nowMs() - this.#tickedMs, this.#maxStepMs);
  }
}
