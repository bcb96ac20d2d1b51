// Limits a byte rate. All outgoing snapshots share one limiter, so the limit applies to their total.

import type { Clock } from "../../../util/clock.js";
import { delay } from "../../../util/delay.js";

export class RateLimiter {
  #dueAtMs: number;

  /** @param bytesPerSecond Infinity disables the limit. */
  constructor(
    private readonly clock: Clock,
    private readonly bytesPerSecond: number,
  ) {
    this.#dueAtMs = clock.nowMs();
  }

  /**
   * Returns the largest chunk size that the rate allows within `withinMs`, but at least 1 KiB. A larger chunk would look like a
   * stall.
   */
  pieceBytes(withinMs: number, maxBytes: number): number {
    if (!Number.isFinite(this.bytesPerSecond)) return maxBytes;
    return Math.min(maxBytes, Math.max(1024, Math.floor((this.bytesPerSecond * withinMs) / 1000)));
  }

  /** Resolves when `bytes` more bytes may be sent. Callers are served in order. Rejects on abort. */
  async take(bytes: number, signal: AbortSignal): Promise<void> {
    if (!Number.isFinite(this.bytesPerSecond)) return;
    const nowMs = this.clock.nowMs();
    const waitMs = this.#dueAtMs - nowMs;
    this.#dueAtMs = Math.max(this.#dueAtMs, nowMs) + (bytes / this.bytesPerSecond) * 1000;
    if (waitMs <= 0) return;
    await delay(this.clock, waitMs, signal);
    signal.throwIfAborted();
  }
}
