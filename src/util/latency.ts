// The current latency of an operation, which a single pause does not change.

export class Latency {
  /** The lower of the last two samples, or 0 before the first. */
  ms = 0;
  #lastMs = Number.POSITIVE_INFINITY;
  #sampledAtMs = Number.NEGATIVE_INFINITY;

  /** Ignores an operation that overlaps the last sample, because the same pause would delay both. */
  record(startedMs: number, endedMs: number): void {
    if (startedMs < this.#sampledAtMs) return;
    this.ms = Math.min(endedMs - startedMs, this.#lastMs);
    this.#lastMs = endedMs - startedMs;
    this.#sampledAtMs = endedMs;
  }
}
