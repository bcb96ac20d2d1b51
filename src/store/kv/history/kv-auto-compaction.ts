// Compacts old revisions automatically on every node, like etcd's `--auto-compaction-retention`. Only the leader proposes
// compactions. To know the age of revisions, it records the time in the store now and then.

import type { KvRevisionTime } from "../../../gen/records/store_pb.js";
import type { Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import { hasFeature } from "../kv-formats.js";
import { RevisionTimes } from "../metadata/revision-times.js";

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
  readonly writer: {
    compact(revision: bigint): Promise<unknown>;
    markTime(timeMs: bigint): Promise<unknown>;
  };
  readonly clock: Clock;
  /** Returns the time of day. Default `Date.now`. */
  readonly wallMs?: (() => number) | undefined;
  readonly logger?: Logger | undefined;
}

interface Machine {
  readonly revision: bigint;
  readonly compactedRevision: bigint;
  readonly revisionTimes: readonly KvRevisionTime[];
  readonly commandFormats: { readonly allowed: number };
}

interface Policy {
  /** Returns the revision to compact now. Nothing is compacted if that has been done already. */
  due(): bigint;
  /** Is called after every check, with whether it has compacted. */
  checked(hasCompacted: boolean): Promise<void> | void;
}

/** Marks per retention period. Older revisions are kept for at most a tenth of the period longer. */
const MARKS_PER_RETENTION = 10;
/** The time between compactions for `retentionRevisions`, as in etcd. */
const COMPACTION_INTERVAL_MS = 5 * 60_000;
/** A check that finds nothing to do sends no message. It is frequent, so that it also happens between frequent restarts. */
const CHECK_INTERVAL_MS = 1_000;

/** Runs until the node stops. */
export function startAutoCompaction(options: AutoCompactionOptions): void {
  const { retention, node, machine, writer, clock, logger } = options;
  const isByAge = "retentionMs" in retention;
  const policy = isByAge
    ? byAge(retention.retentionMs, options)
    : byCount(retention.retentionRevisions, options);
  let isChecking = false;
  const check = async (): Promise<void> => {
    if (isChecking) return;
    isChecking = true;
    const revision = policy.due();
    const compacts = node.isLeader && revision > machine.compactedRevision;
    try {
      if (compacts) await writer.compact(revision);
      if (compacts) logger?.debug({ revision }, "earlier revisions were compacted");
      await policy.checked(compacts);
    } catch (error) {
      // Another node may be the leader by now. If not, the next check retries.
      logger?.debug({ error, revision }, "earlier revisions could not be compacted yet");
    }
    isChecking = false;
  };
  const everyMs = Math.min(
    CHECK_INTERVAL_MS,
    isByAge ? retention.retentionMs / MARKS_PER_RETENTION : Infinity,
  );
  void node.stopped.then(clock.every(everyMs, () => void check()));
}

function byCount(revisions: number, { machine, clock }: AutoCompactionOptions): Policy {
  let nextMs = Number.NEGATIVE_INFINITY;
  return {
    due: () => (clock.nowMs() < nextMs ? 0n : machine.revision - BigInt(revisions)),
    checked: (hasCompacted) => {
      if (hasCompacted) nextMs = clock.nowMs() + COMPACTION_INTERVAL_MS;
    },
  };
}

function byAge(
  retentionMs: number,
  { node, machine, writer, wallMs = Date.now }: AutoCompactionOptions,
): Policy {
  // Until every member can store marks, each node keeps its own in memory.
  const own = new RevisionTimes();
  const ageOf = ({ timeMs }: KvRevisionTime): number => wallMs() - Number(timeMs);
  return {
    due: () =>
      [...own.marks, ...machine.revisionTimes].findLast((mark) => ageOf(mark) >= retentionMs)?.revision ?? 0n,
    checked: async () => {
      const isReplicated = hasFeature(machine.commandFormats.allowed, "revisionTimes");
      const last = (isReplicated ? machine.revisionTimes : own.marks).at(-1);
      // A mark from the future was made by a wrong clock, and must not hold up later ones.
      const age = last === undefined ? Number.POSITIVE_INFINITY : ageOf(last);
      const isNew = machine.revision > (last?.revision ?? machine.compactedRevision) || age < 0;
      if (!isNew || Math.abs(age) < retentionMs / MARKS_PER_RETENTION) return;
      const timeMs = BigInt(Math.floor(wallMs()));
      if (!isReplicated) own.mark(machine, timeMs);
      else if (node.isLeader) await writer.markTime(timeMs);
    },
  };
}
