// What the benchmark asks of a node in another process, and what it is answered.

import type { ProcessSettings } from "../bench-process.js";

export interface Latencies {
  readonly ops: number;
  readonly failures: number;
  readonly seconds: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly maxMs: number;
}

/** Since the process started. */
export interface Counts {
  readonly cpuSeconds: number;
  /** Batches of the log: one fsync each. */
  readonly fsyncs: number;
  /** Envelopes that were sent to peers. */
  readonly rpcs: number;
}

export interface Position {
  readonly leads: boolean;
  readonly applied: number;
}

export interface Memory {
  readonly rssBytes: number;
  /** Of it, what is not a file: the log is mapped into memory, and the system takes its pages back at will. */
  readonly ownBytes: number;
}

/** Milliseconds since the epoch: of the processes of one machine. */
export interface TakenOver {
  readonly ledAtMs: number;
  readonly appliedAtMs: number;
}

export type Calls = {
  /** Proposes as leader, always `inFlight` at once, until `endLoad`. */
  startLoad: { args: { readonly inFlight: number; readonly bytes: number }; answer: true };
  endLoad: { args: object; answer: Latencies };
  counts: { args: object; answer: Counts };
  position: { args: object; answer: Position };
  /** The highest memory use since the last call. */
  peakMemory: { args: object; answer: Memory };
  /** Resolves when a proposal of this node was applied here: it leads. */
  proposeWhenLeading: { args: object; answer: TakenOver | "gaveUp" };
  giveUp: { args: object; answer: true };
  addLearner: { args: { readonly id: number; readonly address: string }; answer: true };
};

/**
 * - `propose`, `raw`: `node.propose` and `replica.write` on a state machine that does nothing.
 * - `json`: `replica.write` on a map with hand-written JSON commands.
 * - `typed`, `durable`: typed commands on a map in memory, and on a table on disk.
 */
export type WorkloadName = "propose" | "raw" | "json" | "typed" | "durable";

/** How a node is started. */
export interface NodeSettings extends ProcessSettings {
  readonly workload: WorkloadName;
  readonly dataDir: string;
  /** Empty: waits to be added. */
  readonly members: readonly { readonly id: number; readonly address: string }[];
  /** The size of the state, which snapshots carry. */
  readonly stateBytes: number;
  /** The state claims to survive a crash, so that the log is compacted. Not for nodes that are restarted. */
  readonly durableState: boolean;
}
