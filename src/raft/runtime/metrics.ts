// The metrics of a node. Counters only increase, and histograms count values per bucket.

import { Histogram, type HistogramView } from "../../util/histogram.js";

const COUNTERS = {
  /** Proposals that resolved with the state machine's result. */
  proposalsApplied: 0,
  /** Accepted proposals that ended in an error, whether or not they were applied. */
  proposalsFailed: 0,
  /** Commands that were refused with `inboxFull` or timed out in a backlog, because the node was overloaded. */
  proposalsRefused: 0,
  /** Proposals whose idempotency key had a receipt, and that were therefore not appended. */
  proposalsRepeated: 0,
  /** Batches of proposals that were passed to the core. proposalsApplied / proposalBatches is the average batch size. */
  proposalBatches: 0,
  messagesReceived: 0,
  messagesSent: 0,
  /** Received messages that were rejected, such as stale responses, unknown senders and local message types. */
  messagesDropped: 0,
  inboxRejections: 0,
  readys: 0,
  /** Writes submitted to the log. */
  appends: 0,
  slowAppends: 0,
  applyCalls: 0,
  entriesApplied: 0,
  slowApplies: 0,
  readsServed: 0,
  /** Reads served without a ReadIndex round, because of a lease or allowed staleness. */
  readsWithoutRound: 0,
  /** Accepted reads that ended in an error. */
  readsFailed: 0,
  /** ReadIndex rounds requested. readsServed / readRounds is the average number of reads per round. */
  readRounds: 0,
  /** Rounds that were retried after an election timeout without a response. */
  slowReadRounds: 0,
  membershipChanges: 0,
  membershipRefusals: 0,
  leaderChanges: 0,
  ticks: 0,
  /** Ticks that were skipped because too many became due at once. */
  skippedTicks: 0,
  stalls: 0,
  snapshotsCreated: 0,
  /** Snapshots that could not be created, for example for lack of space. */
  snapshotFailures: 0,
  snapshotsInstalled: 0,
  compactions: 0,
  /** Comparisons of states whose result this replica has received. */
  comparisons: 0,
  /** How often its state was found to differ from that of a majority. */
  divergences: 0,
};

/** The name of a counter in `NodeMetricsView`. */
export type CounterName = keyof typeof COUNTERS;

/** A copy of a node's metrics since it started. */
export interface NodeMetricsView {
  readonly counters: Readonly<Record<CounterName, number>>;
  /** The number of idempotency keys of `write` that the node remembers. */
  readonly receipts: number;
  /** The number of those whose result it still has. */
  readonly keptResults: number;
  /** The time from submitting a write to the log until it is durable. */
  readonly appendDuration: HistogramView;
  /** The duration of one call of the state machine's `apply`. */
  readonly applyDuration: HistogramView;
  /** The latency of `propose`, for applied proposals. */
  readonly proposalDuration: HistogramView;
  /** The latency of `readIndex`, for served reads. */
  readonly readDuration: HistogramView;
}

export class NodeMetrics {
  readonly counters: Record<CounterName, number> = { ...COUNTERS };
  readonly appendDuration = new Histogram();
  readonly applyDuration = new Histogram();
  readonly proposalDuration = new Histogram();
  readonly readDuration = new Histogram();

  count(name: CounterName, by = 1): void {
    this.counters[name] += by;
  }

  view(receipts?: { readonly count: number; readonly resultCount: number }): NodeMetricsView {
    return {
      counters: { ...this.counters },
      receipts: receipts?.count ?? 0,
      keptResults: receipts?.resultCount ?? 0,
      appendDuration: this.appendDuration.view(),
      applyDuration: this.applyDuration.view(),
      proposalDuration: this.proposalDuration.view(),
      readDuration: this.readDuration.view(),
    };
  }
}
