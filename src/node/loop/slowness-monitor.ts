// Reports a slow operation once while it runs and once when it ends. Without the first report, a disk that hangs forever would go
// unnoticed.

import type { Clock } from "../ports.js";

export interface SlownessMonitorOptions {
  readonly clock: Clock;
  /** An operation that takes at least this long is slow. */
  readonly slowMs: number;
  /** Called once per slow operation. */
  readonly count: () => void;
  readonly report: (durationMs: number, state: "is still running" | "has ended") => void;
}

/** An operation that is being timed. */
export interface Measurement {
  readonly startedMs: number;
  /** Whether it has been counted as slow. */
  isCounted: boolean;
}

export class SlownessMonitor {
  /** In start order. */
  readonly #running = new Set<Measurement>();

  constructor(private readonly options: SlownessMonitorOptions) {}

  begin(): Measurement {
    const measurement: Measurement = { startedMs: this.options.clock.nowMs(), isCounted: false };
    this.#running.add(measurement);
    return measurement;
  }

  /** The measurement that has been running longest. */
  get oldest(): Measurement | undefined {
    return this.#running.size === 0 ? undefined : this.#running.values().next().value;
  }

  /** Returns the duration in milliseconds. */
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
   * Must be called periodically. Reports only the oldest operation, because the others are waiting for it. Returns how long it
   * has been running in milliseconds, or 0 if there is none.
   */
  check(): number {
    const { clock, slowMs, report } = this.options;
    const { oldest } = this;
    if (oldest === undefined) return 0;
    const durationMs = clock.nowMs() - oldest.startedMs;
    if (durationMs >= slowMs && !oldest.isCounted) {
      this.#countOnce(oldest);
      report(durationMs, "is still running");
    }
    return durationMs;
  }

  #countOnce(measurement: Measurement): void {
    if (measurement.isCounted) return;
    measurement.isCounted = true;
    this.options.count();
  }
}
