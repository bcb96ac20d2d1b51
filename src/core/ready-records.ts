// Tracks the Readys that are not yet known to be durable, so that their contents can be counted once they are.

import type { EntryId } from "./log/raft-log.js";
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

  /** A Ready without contents is not kept, so that heartbeats and reads use no memory while a write hangs. */
  push(record: ReadyRecord): void {
    if ((record.lastEntry ?? record.snapshotIndex ?? record.selfVote) !== undefined)
      this.#records.push(record);
  }

  find(number: number): ReadyRecord | undefined {
    return this.#records.find((record) => record.number === number);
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
