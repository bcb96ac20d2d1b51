// Tracks the Readys that are not yet known to be durable, so that their contents can be counted once they are.

import { InvariantViolation } from "./errors.js";
import type { EntryId, RaftLog } from "./log/raft-log.js";
import type { LogIndex, Term } from "./types.js";

/** A summary of one Ready's contents. */
export interface ReadyRecord {
  readonly number: number;
  /** The index of its first entry. */
  readonly firstIndex: LogIndex | undefined;
  readonly lastEntry: EntryId | undefined;
  readonly snapshotIndex: LogIndex | undefined;
  /** The term of this node's vote for itself, if the Ready's hard state holds one. */
  readonly selfVote: Term | undefined;
}

/** The combined result of several Readys becoming durable. */
export type Persisted = Pick<ReadyRecord, "lastEntry" | "snapshotIndex" | "selfVote">;

export class ReadyRecords {
  /** Oldest first. */
  readonly #records: ReadyRecord[] = [];
  readonly #log: RaftLog;
  /** The last Ready that the storage is known to serve. */
  #stored = 0;
  /** The last Ready that the embedder has reported as stored. */
  #reported = 0;

  constructor(log: RaftLog) {
    this.#log = log;
  }

  /** A Ready without contents is not kept, so that heartbeats and reads use no memory while a write hangs. */
  push(record: ReadyRecord): void {
    if ((record.lastEntry ?? record.snapshotIndex ?? record.selfVote) !== undefined)
      this.#records.push(record);
  }

  /** Notes that the embedder has reported the Readys up to this number as stored. */
  reportStored(number: number): void {
    if (number > this.#reported) this.#reported = number;
    this.releaseStored();
  }

  /**
   * Removes the contents of reported Readys from the unstable log, once the storage serves them. If they were in neither place,
   * their indexes would be used again.
   */
  releaseStored(): void {
    this.#releaseUpTo(this.#reported);
  }

  /** @throws InvariantViolation unless the storage serves every Ready up to this number. Default: the reported ones. */
  requireStored(number = this.#reported): void {
    const missing = this.#releaseUpTo(number);
    if (missing === undefined) return;
    const { storage } = this.#log;
    throw new InvariantViolation(
      `Ready ${missing.number} ends at ${missing.lastEntry?.index ?? missing.snapshotIndex}, but the storage, which has ` +
        `[${storage.firstIndex()}, ${storage.lastIndex()}], does not serve it: store a Ready's snapshot and entries, and ` +
        "delete all entries that they replace, before you advance it",
    );
  }

  /** @throws InvariantViolation if the storage knows that a Ready up to this number is not durable. */
  requireSynced(number: number, lastNumber: number): void {
    const unsynced = this.#log.storage.unsyncedReady?.();
    if (unsynced === undefined) return;
    // A write without a number cannot be from a later Ready than the last.
    const oldest = Math.min(unsynced, lastNumber);
    if (oldest > number) return;
    throw new InvariantViolation(
      `the write of Ready ${oldest} is not durable yet, so a crash could lose what this node acknowledges: ` +
        "await log.append(ready) before you send persistedMessages, and before you call advance or onPersistReady",
    );
  }

  /** Returns the first Ready that the storage does not serve, if any. */
  #releaseUpTo(number: number): ReadyRecord | undefined {
    if (number <= this.#stored) return undefined;
    for (const record of this.#records) {
      if (record.number > this.#stored && record.number <= number && !this.#release(record)) return record;
    }
    this.#stored = number;
    return undefined;
  }

  /** Returns false, and changes nothing, if the storage does not serve what the log needs of this Ready. */
  #release(record: ReadyRecord): boolean {
    const { storage, unstable } = this.#log;
    const { snapshotIndex, lastEntry } = record;
    if (
      snapshotIndex !== undefined &&
      this.#log.restored === snapshotIndex &&
      !this.#servesSnapshot(snapshotIndex)
    )
      return false;
    const isLast = record === this.#records.at(-1);
    if (
      lastEntry !== undefined &&
      unstable.holds(lastEntry.index, lastEntry.term) &&
      (isLast || !this.#isOverwritten(record, lastEntry))
    ) {
      const { index, term } = lastEntry;
      const lastIndex = storage.lastIndex();
      if ((isLast ? lastIndex !== index : lastIndex < index) || storage.term(index) !== term) return false;
      unstable.stableTo(index, term);
    }
    if (snapshotIndex !== undefined) unstable.stableSnapshot(snapshotIndex);
    return true;
  }

  /** A storage may keep entries before the snapshot, so its first index alone does not tell. */
  #servesSnapshot(index: LogIndex): boolean {
    const { storage } = this.#log;
    if (storage.firstIndex() > index) return true;
    return storage.lastIndex() >= index && storage.term(index) === this.#log.term(index);
  }

  /** Whether a later Ready takes this entry from the storage again, rather than repeating it (A, B, A). */
  #isOverwritten({ number }: ReadyRecord, { index, term }: EntryId): boolean {
    return this.#records.some(({ number: later, firstIndex, lastEntry }) => {
      if (later <= number || firstIndex === undefined || firstIndex > index) return false;
      return lastEntry?.term !== term || lastEntry.index < index;
    });
  }

  /**
   * Removes the records up to this number, which are now durable. A snapshot that follows the last entry may have removed that
   * entry, which `RaftLog.maybePersist` detects.
   */
  takeDurable(number: number): Persisted {
    let lastEntry: EntryId | undefined;
    let snapshotIndex: LogIndex | undefined;
    let selfVote: Term | undefined;
    for (let first = this.#records[0]; first && first.number <= number; first = this.#records[0]) {
      this.#records.shift();
      lastEntry = first.lastEntry ?? lastEntry;
      snapshotIndex = first.snapshotIndex ?? snapshotIndex;
      selfVote = first.selfVote ?? selfVote;
    }
    if (lastEntry !== undefined && this.#isBeingReplaced(lastEntry.index)) lastEntry = undefined;
    return { lastEntry, snapshotIndex, selfVote };
  }

  /**
   * Whether a later Ready that is not durable yet overwrites this index. Even if the log holds the same entry there again, the
   * disk holds another one in between (A, B, A), so the earlier write must not count. raft-rs counts it.
   */
  #isBeingReplaced(index: LogIndex): boolean {
    return this.#records.some(({ firstIndex }) => firstIndex !== undefined && firstIndex <= index);
  }
}
