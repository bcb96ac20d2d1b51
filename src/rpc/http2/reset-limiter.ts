// A token bucket for frames that cost the server more than the client, as in a "rapid reset" attack. Well-behaved clients send them
// too, so a burst and a steady rate are allowed.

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

  /** Counts a frame, and returns whether it is within the limits. @param weight how many resets it is worth */
  admit(weight = 1): boolean {
    const { streamResetBurst, streamResetsPerSecond } = this.limits;
    const nowMs = performance.now();
    const regained = ((nowMs - this.#lastMs) / 1_000) * streamResetsPerSecond;
    this.#lastMs = nowMs;
    this.#left = Math.min(streamResetBurst, this.#left + regained) - weight;
    return this.#left >= 0;
  }
}
