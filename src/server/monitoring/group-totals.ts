// Sums the metrics of all groups since the process started. Closed groups stay in the sums, because Prometheus treats a falling
// counter as a reset.

import { type CounterName, NodeMetrics, type NodeMetricsView } from "../../raft/runtime/metrics.js";
import type { HistogramView } from "../../util/histogram.js";

export interface CountingNode {
  readonly metrics: NodeMetricsView;
}

export class GroupTotals {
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
