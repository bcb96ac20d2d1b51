// Tells what takes too long, once while it does and once when it has ended: a disk that hangs for good would otherwise
// never be told of.

import type { Clock } from "../ports.js";

export interface SlownessMonitorOptions {
  readonly clock: Clock;
  /** What takes as long is slow. */
  readonly slowMs: number;
  /** Called once for whatever is slow. */
  readonly count: () => void;
  readonly report: (durationMs: number, state: "is still running" | "has ended") => void;
}

/** Something that was begun. */
export interface Measurement {
  readonly startedMs: number;
}

export class SlownessMonitor {
  /** In the order in which they began. */
  readonly #running = new Set<Measurement>();
  readonly #reported = new WeakSet<Measurement>();

  constructor(private readonly options: SlownessMonitorOptions) {}

  begin(): Measurement {
    const measurement: Measurement = { startedMs: this.options.clock.nowMs() };
    this.#running.add(measurement);
    return measurement;
  }

  /** The measurement that has been running longest. */
  get oldest(): Measurement | undefined {
    return this.#running.size === 0 ? undefined : this.#running.values().next().value;
  }

  /** Returns how long it took, in milliseconds. */
  end(measurement: Measurement): number {
    const { clock, slowMs, report } = this.options;
    this.#running.delete(measurement);
    const durationMs = clock.nowMs() - measurement.startedMs;
    if (durationMs >= slowMs) {
      this.#countOnce(measurement);
      report(durationMs, "has ended");
    }
    return durationMs;
  }

  /**
   * To be called from time to time. Tells of the oldest only: those behind it wait for it. Returns for how long that has
   * gone on, in milliseconds; 0: nothing does.
   */
  check(): number {
    const { clock, slowMs, report } = this.options;
    const { oldest } = this;
    if (oldest === undefined) return 0;
    const durationMs = clock.nowMs() - oldest.startedMs;
    if (durationMs >= slowMs && !this.#reported.has(oldest)) {
      this.#countOnce(oldest);
      report(durationMs, "is still running");
    }
    return durationMs;
  }

  #countOnce(measurement: Measurement): void {
    if (this.#reported.has(measurement)) return;
    this.#reported.add(measurement);
    this.options.count();
  }
}
