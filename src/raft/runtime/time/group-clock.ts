// The time that a node writes into commands. It is the median of the members' clocks, because all replicas act on it, for example to
// expire idempotency keys: one wrong clock must not move it.

import type { Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";

/** A larger step back is a corrected clock. Ignoring it would stop time until the wrong value has been reached. */
export const MAX_CLOCK_SKEW_MS = 5 * 60 * 1000;
/** A smaller difference between clocks is ignored, and a larger step of this node's clock needs a new comparison. */
const TOLERANCE_MS = 1_000;

interface NodeClocks {
  readonly clock: Pick<Clock, "nowMs">;
  readonly logger: Logger;
  wallClockMs(): number;
}

/** Returns the `now` of a command that was sent at `timeMs`. */
export function timeAfter(nowMs: number, timeMs: number): number {
  return timeMs > nowMs || timeMs < nowMs - MAX_CLOCK_SKEW_MS ? timeMs : nowMs;
}

export class GroupClock {
  /** The difference between this node's wall clock and its monotonic clock at the last comparison. */
  #epochMs: number | undefined;
  #correctionMs = 0;

  constructor(private readonly port: NodeClocks) {}

  /** False before the first comparison, and when this node's clock has been set since the last one. */
  get isCompared(): boolean {
    const { port } = this;
    return Math.abs(port.wallClockMs() - port.clock.nowMs() - (this.#epochMs ?? Number.NaN)) <= TOLERANCE_MS;
  }

  nowMs(): number {
    const { port } = this;
    if (this.#epochMs === undefined || this.isCompared) return port.wallClockMs() + this.#correctionMs;
    // The correction does not fit a clock that has been set since.
    return this.#epochMs + port.clock.nowMs() + this.#correctionMs;
  }

  /**
   * Call it before the other members are asked for their time, and the returned function with their responses.
   * @param lastCommandMs the time of the latest command, which decides between two clocks that disagree, or 0
   */
  beginComparison(lastCommandMs: number): (othersMs: readonly number[]) => void {
    const { port } = this;
    const sentMs = port.wallClockMs();
    const epochMs = sentMs - port.clock.nowMs();
    return (othersMs) => {
      const receivedMs = epochMs + port.clock.nowMs();
      const offsets = othersMs.map((ms) => ms - Math.min(Math.max(ms, sentMs), receivedMs));
      // This node's own offset is among them, so the middle values exist.
      const sorted = [0, ...offsets].sort((a, b) => a - b);
      const lower = sorted[(sorted.length - 1) >> 1] ?? 0;
      // Only a step forward expires anything. So the first command takes the later time, and the others take the earlier one
      // unless that would turn `now` back.
      const isLowerSafe = lastCommandMs > 0 && receivedMs + lower >= lastCommandMs - MAX_CLOCK_SKEW_MS;
      const median = isLowerSafe ? lower : (sorted[sorted.length >> 1] ?? 0);
      const correctionMs = Math.abs(median) <= TOLERANCE_MS ? 0 : Math.round(median);
      if (correctionMs !== 0 && this.#correctionMs === 0) {
        port.logger.warn(
          { aheadMs: -correctionMs, needsAction: true },
          "this node's clock differs from the other nodes': commands use their time",
        );
      }
      this.#correctionMs = correctionMs;
      this.#epochMs = epochMs;
    };
  }
}
