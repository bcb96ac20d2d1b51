// The loads of the benchmark `steady`. Each one tries to outrun a part that cleans up, or that limits a backlog.

import type { CompactionOptions } from "../../src/raft/runtime/snapshots/compaction-options.js";

export const MIB = 1024 ** 2;

export type Figure = "disk" | "dead-entries" | "memory" | "lag" | "leases";

export interface SteadyLoad {
  readonly name: string;
  /**
   * - `disk`, `memory`: a state machine that does nothing, and is durable at once or kept in memory.
   * - `groups`: 20 groups of the first kind, which share a log.
   * - `database`, `store`: writes that replace the values of 1,000 keys.
   * - `leases`: commands of a database that each grant 50 leases, which nobody renews.
   */
  readonly service: "disk" | "memory" | "groups" | "database" | "store" | "leases";
  /** Each caller waits for its write before it sends the next. */
  readonly callers: number;
  /** The size of a command or value. Default: 256. */
  readonly bytes?: number;
  /** Default: as many as the callers can send. */
  readonly writesPerSecond?: number;
  /** The size of a snapshot, for a state machine that does nothing. Default: 1 MiB. */
  readonly stateBytes?: number;
  readonly quotaBytes?: number;
  readonly compaction?: Partial<CompactionOptions>;
  /** The time that is added to each flush of every node, and to each flush of one follower. */
  readonly flushMs?: number;
  readonly followerFlushMs?: number;
  /** One follower freezes for this long in every other second. */
  readonly followerPauseMs?: number;
  /** One follower is killed early in the run, and starts again after this long. */
  readonly followerDownMs?: number;
  /** The figures that grow under this load, because it exceeds a limit that the manual states. */
  readonly knownToGrow?: readonly Figure[];
}

/** These loads would take minutes to reach their first compaction with the default settings. */
const SMALL_QUOTA = { quotaBytes: 128 * MIB };
const SHORT_LOG = { compaction: { afterEntries: 1_000, keepEntries: 500 } };

export const LOADS: readonly SteadyLoad[] = [
  { name: "one-caller", service: "disk", callers: 1, ...SHORT_LOG },
  { name: "256-callers", service: "disk", callers: 256 },
  { name: "4096-callers", service: "disk", callers: 4_096 },
  { name: "slow-disks", service: "disk", callers: 2_048, flushMs: 5 },
  { name: "slow-follower", service: "disk", callers: 16, followerFlushMs: 50 },
  { name: "16-kib", service: "disk", callers: 64, bytes: 16 * 1024, ...SMALL_QUOTA },
  { name: "1-mib", service: "disk", callers: 4, bytes: MIB, ...SMALL_QUOTA },
  { name: "large-state", service: "memory", callers: 64, stateBytes: 32 * MIB, writesPerSecond: 4_000 },
  { name: "pausing-follower", service: "memory", callers: 256, followerPauseMs: 200 },
  {
    name: "1-mib-large-state",
    service: "memory",
    callers: 4,
    bytes: MIB,
    stateBytes: 64 * MIB,
    ...SMALL_QUOTA,
  },
  { name: "groups", service: "groups", callers: 8_192, ...SHORT_LOG },
  { name: "database", service: "database", callers: 4_096 },
  { name: "restarting-follower", service: "database", callers: 256, followerDownMs: 2_000 },
  { name: "store", service: "store", callers: 1_024 },
  {
    name: "abandoned-leases",
    service: "leases",
    callers: 16,
    bytes: 16,
    knownToGrow: ["leases", "disk", "memory"],
  },
];
