// Counts and logs the delays of a node: a slow disk, a slow state machine or a blocked event loop.

import type { EventHub } from "../events.js";
import type { Operation } from "../health/impairment.js";
import type { NodeContext } from "../node-context.js";
import type { NodeSettings } from "../settings.js";
import { SlownessMonitor } from "./slowness-monitor.js";

export interface DelaysContext extends Pick<NodeContext, "clock" | "logger" | "metrics"> {
  readonly events: Pick<EventHub, "emit">;
  readonly settings: Pick<NodeSettings, "limits">;
}

export class Delays {
  readonly appends: SlownessMonitor;
  readonly applies: SlownessMonitor;

  constructor(private readonly context: DelaysContext) {
    const { slowAppendMs, slowApplyMs } = context.settings.limits;
    this.appends = this.#monitor("slowAppends", slowAppendMs, "slow disk: a write to the log");
    this.applies = this.#monitor("slowApplies", slowApplyMs, "slow state machine: a call of apply");
  }

  /** The oldest write to the log that is in flight. */
  get logWrite(): Operation | undefined {
    const { oldest } = this.appends;
    return oldest && { hangsAs: "logWriteHangs", progressMs: oldest.startedMs, isBulk: false };
  }

  /** Must be called at least once per tick. */
  check(): void {
    this.appends.check();
    this.applies.check();
  }

  stalled(stalledMs: number, skippedTicks: number): void {
    const { events, logger, metrics } = this.context;
    metrics.count("stalls");
    metrics.count("skippedTicks", skippedTicks);
    // Short stalls are not worth a warning.
    if (skippedTicks > 0)
      logger.warn({ stalledMs, skippedTicks }, "the event loop was blocked, and ticks were skipped");
    events.emit("stall", { stalledMs, skippedTicks });
  }

  #monitor(counter: "slowAppends" | "slowApplies", slowMs: number, what: string): SlownessMonitor {
    const { clock, logger, metrics } = this.context;
    return new SlownessMonitor({
      clock,
      slowMs,
      count: () => metrics.count(counter),
      report: (durationMs, state) => logger.warn({ durationMs }, `${what} ${state}`),
    });
  }
}
