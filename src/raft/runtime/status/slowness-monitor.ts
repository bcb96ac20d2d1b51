// Reports a slow operation once while it runs and once when it ends. Without the first report, a disk that hangs forever would go
// unnoticed. A disk that stays slow makes every operation slow, so only one in ten seconds is reported.

import type { NodeContext } from "../node-context.js";

export interface SlownessMonitorOptions {
  /** An operation that takes at least this long is slow. */
  readonly slowMs: number;
  readonly counter: "slowAppends" | "slowApplies";
  /** Names the operation in flight, and the reason why it is slow. */
  readonly describe: (startedMs: number) => string;
}

/** How long a slow operation is still reported if no other has followed it. */
const REMEMBER_MS = 60_000;
const REPORT_INTERVAL_MS = 10_000;

/** Operations must end in the order in which they started. */
export class SlownessMonitor {
  /** Whether the oldest operation has been counted as slow. */
  #isCounted = false;
  /** How the oldest operation was described, if it has been reported. */
  #reportedAs: string | undefined;
  #reportedMs = Number.NEGATIVE_INFINITY;
  /** The operation that ended last, if it was slow. */
  #lastSlow: { readonly endedMs: number; readonly durationMs: number } | undefined;

  constructor(
    private readonly context: Pick<NodeContext, "clock" | "logger" | "metrics">,
    private readonly options: SlownessMonitorOptions,
  ) {}

  /** The duration of the operation that has been running since `startedMs`, or that ended last, if it is slow. */
  slowDurationMs(startedMs: number | undefined): number | undefined {
    const nowMs = this.context.clock.nowMs();
    const last = this.#lastSlow;
    const lastMs = last !== undefined && nowMs - last.endedMs < REMEMBER_MS ? last.durationMs : 0;
    const durationMs = Math.max(lastMs, nowMs - (startedMs ?? nowMs));
    return durationMs >= this.options.slowMs ? Math.round(durationMs) : undefined;
  }

  /** Must be called on every tick with the oldest operation. The others are waiting for it. */
  running(startedMs: number, nowMs: number): void {
    const durationMs = nowMs - startedMs;
    if (durationMs < this.options.slowMs || this.#reportedAs !== undefined) return;
    this.#noticed(startedMs, nowMs);
    this.#report(durationMs, "is still running");
  }

  ended(startedMs: number, nowMs: number): void {
    const durationMs = nowMs - startedMs;
    this.#lastSlow = undefined;
    if (durationMs < this.options.slowMs) return;
    this.#lastSlow = { endedMs: nowMs, durationMs };
    if (this.#reportedAs === undefined) this.#noticed(startedMs, nowMs);
    this.#report(durationMs, "has ended");
    this.#isCounted = false;
    this.#reportedAs = undefined;
  }

  #noticed(startedMs: number, nowMs: number): void {
    if (!this.#isCounted) this.context.metrics.count(this.options.counter);
    this.#isCounted = true;
    if (nowMs - this.#reportedMs < REPORT_INTERVAL_MS) return;
    this.#reportedMs = nowMs;
    this.#reportedAs = this.options.describe(startedMs);
  }

  #report(durationMs: number, state: string): void {
    if (this.#reportedAs !== undefined)
      this.context.logger.warn({ durationMs }, `${this.#reportedAs} ${state}`);
  }
}
