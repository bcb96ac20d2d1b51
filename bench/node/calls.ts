// The IPC calls between the benchmark and a node's process.

import type { ProcessSettings } from "../bench-process.js";

export interface LoadSettings {
  readonly inFlight: number;
  readonly bytes: number;
  /** Makes linearizable reads instead of proposals. */
  readonly reads?: boolean;
  /** Writes with `replica.write`, with a new idempotency key each time or without any. Only the map of `libraries` can. */
  readonly keys?: "new" | "none";
  /** Calls this method of the replica, which also works on a follower. Only the workload `served` can. */
  readonly method?: "write" | "read";
}

export interface Latencies {
  readonly ops: number;
  readonly failures: number;
  readonly seconds: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly maxMs: number;
}

/** Totals since the process started. */
export interface Counts {
  readonly cpuSeconds: number;
  /** The number of log batches, each of which takes one fsync. */
  readonly fsyncs: number;
  /** The number of envelopes sent to peers. */
  readonly rpcs: number;
}

export interface Position {
  readonly leads: boolean;
  readonly applied: number;
}

export interface Memory {
  readonly rssBytes: number;
  /** Resident memory that is not file-backed. The log is memory-mapped, and the OS can reclaim its pages at any time. */
  readonly ownBytes: number;
}

/** Times in milliseconds since the epoch, which processes on one machine can compare. */
export interface TakenOver {
  readonly ledAtMs: number;
  readonly appliedAtMs: number;
}

export type Calls = {
  /** Keeps `inFlight` calls on the leader in flight until `endLoad`. */
  startLoad: { args: LoadSettings; response: true };
  endLoad: { args: object; response: Latencies };
  /** Starts readers that wait for each change. Only the workload `served` can. */
  startReaders: { args: { readonly count: number }; response: true };
  /** Responds with the sum of the changes that the readers have seen. */
  endReaders: { args: object; response: number };
  counts: { args: object; response: Counts };
  position: { args: object; response: Position };
  /** The highest memory use since the last call. */
  peakMemory: { args: object; response: Memory };
  /** Resolves when this node has become leader and applied a proposal of its own. */
  proposeWhenLeading: { args: object; response: TakenOver | "cancelled" };
  stopWaiting: { args: object; response: true };
  addLearner: { args: { readonly id: number; readonly address: string }; response: true };
};

/**
 * - `propose`, `raw`: `node.propose` and `replica.write` on a state machine that does nothing.
 * - `json`: `replica.write` on a map with hand-written JSON commands.
 * - `typed`, `durable`: typed commands on a map in memory, and on a table on disk.
 * - `served`: `node.propose` on a state machine that does nothing, beside Connect services that write to it.
 */
export type WorkloadName = "propose" | "raw" | "json" | "typed" | "durable" | "served";

export interface NodeSettings extends ProcessSettings {
  readonly workload: WorkloadName;
  readonly dataDir: string;
  /** If empty, the node waits to be added. */
  readonly members: readonly { readonly id: number; readonly address: string }[];
  /** The size of the state, which snapshots carry. */
  readonly stateBytes: number;
  /** Reports the state as durable, so that the log is compacted. Do not use for nodes that are restarted. */
  readonly durableState: boolean;
}
