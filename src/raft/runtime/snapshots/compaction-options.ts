// The options that say when a node compacts its log.

/** When the log is compacted, and when snapshots are taken. */
export interface CompactionOptions {
  /**
   * Compact when this many entries are applied and still in the log. Default 10,000. Unless it is set, a state in memory also waits
   * for commands of eight times the size of its last snapshot, or for its group's share of 32 MiB if that is less.
   */
  readonly afterEntries: number;
  /** The number of entries to keep, so that a slightly lagging peer needs no snapshot. Default 5,000. */
  readonly keepEntries: number;
  /**
   * When snapshots are taken. Default `onDemand`, or `always` for a state machine in memory.
   *
   * - `onDemand`: only for peers that need one. The log is compacted up to the state machine's durable index, so a node that
   *   loses its state machine's folder needs a snapshot from its leader.
   * - `always`: whenever compaction is due. The log is compacted only up to a local snapshot, so the node can rebuild a lost
   *   state from the snapshot and the log. A state machine without a disk needs this, or its log grows forever. It costs a copy
   *   of the state every `afterEntries - keepEntries` entries, but at most a tenth of the time; the log grows longer to keep
   *   within that, unless it is running out of space. While space is low, it behaves like `onDemand`. A state in memory is also saved after two seconds of applying.
   */
  readonly snapshots: "onDemand" | "always";
  /**
   * Maximum number of entries that the leader retains after a snapshot until the peer that receives it has caught up. They are
   * not retained if the log's size would soon cause commands to be rejected. Default 1,000,000.
   */
  readonly maxRetainedEntries?: number | undefined;
  /**
   * The leader retains the entries that a slow or stopped peer lacks, if they are at most this many and the log is not large. The
   * peer then needs no snapshot. Default 100,000, or 0 with `snapshots: "always"` or another `afterEntries` or `keepEntries`.
   */
  readonly maxLagEntries?: number | undefined;
}

export const DEFAULT_MAX_RETAINED_ENTRIES = 1_000_000;
