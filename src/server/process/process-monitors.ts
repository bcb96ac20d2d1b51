// What a process observes about itself and all of its groups.

import type { Cleanup } from "../../util/cleanup.js";
import type { Clock } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";
import { DiskProbe } from "../monitoring/disk-probe.js";
import { EventLoopDelay } from "../monitoring/event-loop-delay.js";
import { GroupTotals } from "../monitoring/group-totals.js";
import { MachineMonitors } from "../monitoring/machine-monitors.js";
import { OpenFiles } from "../monitoring/open-files.js";
import { loadTracing, type Tracing } from "../monitoring/open-telemetry.js";
import { RouteMetrics } from "../monitoring/route-metrics.js";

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
