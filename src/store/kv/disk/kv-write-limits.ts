// Limits on the size and age of changes that wait for the disk. They are options of the state machine, so this file does not
// import LMDB.

export interface KvWriteLimits {
  /** `apply` waits for the disk while the changes in memory exceed this. Default 64 MiB. One call may overshoot it. */
  readonly maxUnflushedBytes?: number | undefined;
  /**
   * Changes are written without waiting for `flushDelayMs` when they take this much memory. It is also the approximate size of
   * one transaction, which is handed to LMDB in one turn of the event loop. Default 8 MiB.
   */
  readonly flushBytes?: number | undefined;
  /**
   * How long a change may wait before it is written. The log already has it, and changes that are written together share pages.
   * With 0, it is written as soon as the disk is idle. Default 2,000 ms.
   */
  readonly flushDelayMs?: number | undefined;
}
