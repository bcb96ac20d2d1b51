// Compacts old revisions automatically on every node, like etcd's `--auto-compaction-retention`. Only the leader proposes
// compactions. Followers also record the store's revision over time, so that the next leader can continue.

import type { Clock, Logger } from "../../../node/ports.js";

/** The minimum history that automatic compaction keeps. */
export type AutoCompaction =
  /** Keeps the revisions written within this time. */
  | { readonly retentionMs: number }
  /** Keeps this many of the newest revisions. */
  | { readonly retentionRevisions: number };

export interface AutoCompactionOptions {
  readonly retention: AutoCompaction;
  readonly node: { readonly isLeader: boolean; readonly stopped: Promise<void> };
  readonly machine: Machine;
  readonly compact: (revision: bigint) => Promise<unknown>;
  readonly clock: Clock;
  readonly logger?: Logger | undefined;
}

interface Machine {
  readonly revision: bigint;
  readonly compactedRevision: bigint;
}

/** Checks per retention period. Older revisions are kept for at most a tenth of the period longer. */
const CHECKS_PER_RETENTION = 10;
/** The check interval for `retentionRevisions`, as in etcd. */
const CHECK_INTERVAL_MS = 5 * 60_000;

/** Runs until the node stops. */
export function startAutoCompaction(options: AutoCompactionOptions): void {
  const { retention, node, machine, compact, clock, logger } = options;
  const isByTime = "retentionMs" in retention;
  const everyMs = isByTime ? retention.retentionMs / CHECKS_PER_RETENTION : CHECK_INTERVAL_MS;
  const oldestKept = isByTime
    ? revisionBefore(retention.retentionMs, machine, clock)
    : () => machine.revision - BigInt(retention.retentionRevisions);
  const compactOld = async () => {
    const revision = oldestKept();
    if (!node.isLeader || revision <= machine.compactedRevision) return;
    try {
      await compact(revision);
      logger?.debug({ revision }, "earlier revisions were compacted");
    } catch (error) {
      // Another node may be the leader by now. If not, the next check retries.
      logger?.debug({ error, revision }, "earlier revisions could not be compacted yet");
    }
  };
  const stop = clock.every(everyMs, () => void compactOld());
  void node.stopped.then(stop);
}

/** Returns a function that yields the store's revision from `agoMs` ago or slightly earlier, or 0n if that is unknown. */
function revisionBefore(agoMs: number, machine: Machine, clock: Clock): () => bigint {
  const marks: { readonly atMs: number; readonly revision: bigint }[] = [];
  return () => {
    const nowMs = clock.nowMs();
    marks.push({ atMs: nowMs, revision: machine.revision });
    const isLongAgo = (at: number) => nowMs - (marks[at]?.atMs ?? nowMs) >= agoMs;
    while (isLongAgo(1)) marks.shift();
    return isLongAgo(0) ? (marks[0]?.revision ?? 0n) : 0n;
  };
}
