// What a process observes about itself and all of its groups.

import type { Cleanup } from "../../util/cleanup.js";
import type { Cancel, Clock } from "../../util/clock.js";
import { Histogram, type HistogramView } from "../../util/histogram.js";
import type { Logger } from "../../util/logger.js";
import { DiskProbe } from "../monitoring/disk-probe.js";
import { GroupTotals } from "../monitoring/group-totals.js";
import { MachineMonitors } from "../monitoring/machine-monitors.js";
import { OpenFiles } from "../monitoring/open-files.js";
import { loadTracing, type Tracing } from "../monitoring/open-telemetry.js";
import { RouteMetrics } from "../monitoring/route-metrics.js";

const SAMPLE_INTERVAL_MS = 50;

export interface ProcessMonitors {
  readonly eventLoopDelay: EventLoopDelay;
  readonly openFiles: OpenFiles;
  readonly diskProbe: DiskProbe;
  readonly groupTotals: GroupTotals;
  readonly machines: MachineMonitors;
  readonly routeMetrics: RouteMetrics;
  /** Undefined if OpenTelemetry is not installed. */
  readonly tracing: Tracing | undefined;
}

export function startMonitors(
  dataDir: string,
  clock: Clock,
  logger: Logger,
  cleanup: Cleanup,
): ProcessMonitors {
  const eventLoopDelay = new EventLoopDelay(clock);
  cleanup.add(async () => eventLoopDelay.stop());
  const openFiles = new OpenFiles(clock, logger);
  cleanup.add(async () => openFiles.stop());
  return {
    eventLoopDelay,
    openFiles,
    diskProbe: new DiskProbe(dataDir, clock),
    groupTotals: new GroupTotals(),
    machines: new MachineMonitors(logger),
    routeMetrics: new RouteMetrics(),
    tracing: loadTracing(),
  };
}

/**
 * Measures event loop delay as the lateness of a 50 ms timer. Everything on the event loop is delayed equally, including elections and
 * heartbeats.
 */
export class EventLoopDelay {
  readonly #delay = new Histogram();
  readonly #cancel: Cancel;
  #lastMs: number;

  constructor(clock: Clock) {
    this.#lastMs = clock.nowMs();
    this.#cancel = clock.every(SAMPLE_INTERVAL_MS, () => {
      const nowMs = clock.nowMs();
      this.#delay.record(Math.max(0, nowMs - this.#lastMs - SAMPLE_INTERVAL_MS));
      this.#lastMs = nowMs;
    });
  }

  view(): HistogramView {
    return this.#delay.view();
  }

  stop(): void {
    this.#cancel();
  }
}
