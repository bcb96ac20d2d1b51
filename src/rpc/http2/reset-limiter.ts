// Some of what clients may do costs the server more than them: to begin calls and cancel them at once ("rapid reset"), for one. Honest
// clients do it, too: so much is let pass at once, and per second from then on.

export interface ResetLimits {
  readonly streamResetBurst: number;
  readonly streamResetsPerSecond: number;
}

export class ResetLimiter {
  #left: number;
  #lastMs = performance.now();

  constructor(private readonly limits: ResetLimits) {
    this.#left = limits.streamResetBurst;
  }

  /** Returns whether one more is within the limits. */
  admit(): boolean {
    const { streamResetBurst, streamResetsPerSecond } = this.limits;
    const nowMs = performance.now();
    const regained = ((nowMs - this.#lastMs) / 1_000) * streamResetsPerSecond;
    this.#lastMs = nowMs;
    this.#left = Math.min(streamResetBurst, this.#left + regained) - 1;
    return this.#left >= 0;
  }
}
