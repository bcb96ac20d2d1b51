// The conditions in which a node runs and takes part in Raft, but cannot serve its clients.

import type { LogIndex } from "../../core/types.js";

/**
 * The condition that prevents a running node from serving.
 *
 * - `applyHangs`: a call of the state machine's `apply` neither returns nor makes progress.
 * - `snapshotHangs`: a call of its `snapshot` does not return, or writing the snapshot makes no progress.
 * - `restoreHangs`: its `restore` makes no progress.
 * - `logWriteHangs`: a write to the log does not complete, because the disk hangs or Node's thread pool is busy.
 * - `poisonEntry`: the process has died repeatedly or exceeded a limit while it applied one entry, and now waits in front of it.
 * - `stateLost`: the state could not be rebuilt at startup, and the node waits for a snapshot from its leader.
 * - `diverged`: the state differs from that of a majority of the members.
 */
export type ImpairmentKind =
  | "applyHangs"
  | "snapshotHangs"
  | "restoreHangs"
  | "logWriteHangs"
  | "poisonEntry"
  | "stateLost"
  | "diverged";

/** Describes why a running node cannot serve. An impaired leader transfers leadership, and an impaired follower lets others lead. */
export interface Impairment {
  readonly kind: ImpairmentKind;
  /** Describes the condition for operators. */
  readonly message: string;
  /** With `poisonEntry`: the index of the entry. */
  readonly index?: LogIndex;
  /** With `poisonEntry`: the message without its advice, and the stable name of that advice. */
  readonly detail?: { readonly problem: string; readonly remedy: string };
}

const MESSAGES: Readonly<Record<ImpairmentKind, string>> = {
  applyHangs: "a call of the state machine's apply hangs",
  snapshotHangs: "a snapshot of the state machine hangs",
  restoreHangs: "the state machine hangs while it restores a snapshot",
  logWriteHangs: "a disk write of this node hangs",
  poisonEntry: "this node waits in front of an entry that it cannot apply",
  stateLost: "this node has lost its state and waits for a snapshot from the leader",
  diverged: "the state of this replica differs from that of the majority",
};

export const WAITING_FOR_THREAD: Impairment = Object.freeze({
  kind: "logWriteHangs",
  message:
    "a write to the log waits for Node's thread pool, which other work of this process keeps busy: limit that work, or raise " +
    "UV_THREADPOOL_SIZE",
});

export function impairmentOf(kind: ImpairmentKind): Impairment {
  return { kind, message: MESSAGES[kind] };
}

/** An operation that is in flight, and that impairs the node if it hangs. */
export interface Operation {
  readonly hangsAs: ImpairmentKind;
  /** When it started, or last made progress. */
  readonly progressMs: number;
  /** True if the operation moves the whole state. Long pauses are then normal, for example for a final flush. */
  readonly isBulk: boolean;
  /** True while a snapshot waits for the state machine's next chunk. The machine may first copy all of its files. */
  readonly awaitsChunk?: boolean;
}
