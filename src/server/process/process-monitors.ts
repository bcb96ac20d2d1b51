// What a process observes about itself and all of its groups.

import { type CounterName, NodeMetrics, type NodeMetricsView } from "../../raft/runtime/metrics.js";
import type { Cleanup } from "../../util/cleanup.js";
import type { Cancel, Clock } from "../../util/clock.js";
import { Histogram, type HistogramView } from "../../util/histogram.js";
import type { Logger } from "../../util/logger.js";
import { DiskProbe } from "../monitoring/disk-probe.js";
import { MachineMonitors } from "../monitoring/machine-monitors.js";
import { OpenFiles } from "../monitoring/open-files.js";
import { loadTracing, type Tracing } from "../monitoring/open-telemetry.js";
import { RouteMetrics } from "../monitoring/route-metrics.js";
import { type ProcessClocks, SHARED_TIMER_MS } from "./process-clocks.js";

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
  { clock, groupClock }: ProcessClocks,
  logger: Logger,
  cleanup: Cleanup,
): ProcessMonitors {
  const eventLoopDelay = new EventLoopDelay(groupClock);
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
 * Measures event loop delay as the lateness of the shared timer. Everything on the event loop is delayed equally, including elections and
 * heartbeats.
 */
export class EventLoopDelay {
  readonly #delay = new Histogram();
  readonly #cancel: Cancel;
  #lastMs: number;

  constructor(clock: Clock) {
    this.#lastMs = clock.nowMs();
    this.#cancel = clock.every(SHARED_TIMER_MS, () => {
      const nowMs = clock.nowMs();
      this.#delay.record(Math.max(0, nowMs - this.#lastMs - SHARED_TIMER_MS));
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

interface CountingNode {
  readonly metrics: NodeMetricsView;
}

/**
 * Sums the metrics of all groups since the process started. Closed groups stay in the sums, because Prometheus treats a falling counter
 * as a reset.
 */
class GroupTotals {
  readonly #open = new Set<CountingNode>();
  #closed = new NodeMetrics().view();

  get openCount(): number {
    return this.#open.size;
  }

  add(node: CountingNode): void {
    this.#open.add(node);
  }

  /** Keeps the final metrics of a node that has stopped. */
  close(node: CountingNode): void {
    if (!this.#open.delete(node)) return;
    this.#closed = sumOf(this.#closed, [{ ...node.metrics, receipts: 0, keptResults: 0 }]);
  }

  view(): NodeMetricsView {
    return sumOf(
      this.#closed,
      [...this.#open].map(({ metrics }) => metrics),
    );
  }
}

function sumOf(first: NodeMetricsView, views: readonly NodeMetricsView[]): NodeMetricsView {
  const { counters } = first;
  const names = Object.keys(counters) as CounterName[];
  const sums = names.map((name) => [
    name,
    views.reduce((sum, view) => sum + view.counters[name], counters[name]),
  ]);
  const together = (of: (view: NodeMetricsView) => HistogramView): HistogramView =>
    views.reduce((sum, view) => sumOfTwo(sum, of(view)), of(first));
  return {
    counters: { ...counters, ...Object.fromEntries(sums) },
    receipts: views.reduce((sum, { receipts }) => sum + receipts, first.receipts),
    keptResults: views.reduce((sum, { keptResults }) => sum + keptResults, first.keptResults),
    appendDuration: together((view) => view.appendDuration),
    applyDuration: together((view) => view.applyDuration),
    proposalDuration: together((view) => view.proposalDuration),
    readDuration: together((view) => view.readDuration),
  };
}

function sumOfTwo(a: HistogramView, b: HistogramView): HistogramView {
  if (b.count === 0) return a;
  return {
    boundsMs: a.boundsMs,
    counts: a.counts.map((count, at) => count + (b.counts[at] ?? 0)),
    count: a.count + b.count,
    sumMs: a.sumMs + b.sumMs,
    maxMs: Math.max(a.maxMs, b.maxMs),
  };
}
