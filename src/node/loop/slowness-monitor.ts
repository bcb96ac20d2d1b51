// Reports a slow operation once while it runs and once when it ends. Without the first report, a disk that hangs forever would go
// unnoticed. A disk that stays slow makes every operation slow, so only one in ten seconds is reported.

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
  /** Whether it has been reported as slow. If so, its end is reported too. */
  isReported: boolean;
}

/** How long a slow operation is still reported if no other has followed it. */
const REMEMBER_MS = 60_000;
const REPORT_INTERVAL_MS = 10_000;

export class SlownessMonitor {
  /** In start order. */
  readonly #running = new Set<Measurement>();
  /** The operation that ended last, if it was slow. */
  #lastSlow: { readonly endedMs: number; readonly durationMs: number } | undefined;
  #reportedMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly options: SlownessMonitorOptions) {}

  begin(): Measurement {
    const measurement: Measurement = {
      startedMs: this.options.clock.nowMs(),
      isCounted: false,
      isReported: false,
    };
    this.#running.add(measurement);
    return measurement;
  }

  /** The measurement that has been running longest. */
  get oldest(): Measurement | undefined {
    return this.#running.size === 0 ? undefined : this.#running.values().next().value;
  }

  /** The duration of the operation that is running or ended last, if it is slow. */
  get slowDurationMs(): number | undefined {
    const { clock, slowMs } = this.options;
    const nowMs = clock.nowMs();
    const last = this.#lastSlow;
    const lastMs = last !== undefined && nowMs - last.endedMs < REMEMBER_MS ? last.durationMs : 0;
    const durationMs = Math.max(lastMs, nowMs - (this.oldest?.startedMs ?? nowMs));
    return durationMs >= slowMs ? Math.round(durationMs) : undefined;
  }

  /** Returns the duration in milliseconds. */
  end(measurement: Measurement): number {
    const { clock, slowMs, report } = this.options;
    this.#running.delete(measurement);
    const durationMs = clock.nowMs() - measurement.startedMs;
    this.#lastSlow = undefined;
    if (durationMs >= slowMs) {
      this.#lastSlow = { endedMs: clock.nowMs(), durationMs };
      this.#countOnce(measurement);
      if (measurement.isReported || this.#takeReport(measurement)) report(durationMs, "has ended");
    }
    return durationMs;
  }

  /** Must be called periodically. Reports only the oldest operation, because the others are waiting for it. */
  check(): void {
    const { clock, slowMs, report } = this.options;
    const { oldest } = this;
    if (oldest === undefined) return;
    const durationMs = clock.nowMs() - oldest.startedMs;
    if (durationMs < slowMs) return;
    this.#countOnce(oldest);
    if (!oldest.isReported && this.#takeReport(oldest)) report(durationMs, "is still running");
  }

  /** Returns false if another operation was reported recently. */
  #takeReport(measurement: Measurement): boolean {
    const nowMs = this.options.clock.nowMs();
    if (nowMs - this.#reportedMs < REPORT_INTERVAL_MS) return false;
    this.#reportedMs = nowMs;
    measurement.isReported = true;
    return true;
  }

  #countOnce(measurement: Measurement): void {
    if (measurement.isCounted) return;
    measurement.isCounted = true;
    this.options.count();
  }
}
