// The puts and deletions of one commit of the log. A commit and its inventory both come from this list, so neither can omit a put.

import type { LogDatabase } from "../../../gen/records/raft_pb.js";

export interface StoredItem {
  readonly key: Buffer;
  readonly value: Buffer;
}

export interface Put extends StoredItem {
  readonly database: LogDatabase;
  /** Whether the key is above all others of its database. An inventory lists a sequence of such puts by its two ends. */
  readonly isAppended?: boolean | undefined;
  /** Set if the value is a run that was just encoded: its `groupChecksum`. */
  readonly runSeed?: number | undefined;
}

export interface Removal {
  readonly database: LogDatabase;
  readonly key: Buffer;
}

/** The deletions take effect before the puts. The buffers must not change until the commit has ended. */
export class WriteSet {
  readonly puts: Put[] = [];
  readonly removals: Removal[] = [];
  #fitsInventory = true;

  get isEmpty(): boolean {
    return this.puts.length === 0 && this.removals.length === 0;
  }

  /** Whether the puts alone restore this commit, because an inventory lists no deletions. */
  get fitsInventory(): boolean {
    return this.#fitsInventory;
  }

  put(database: LogDatabase, key: Buffer, value: Buffer): void {
    this.puts.push({ database, key, value, isAppended: false, runSeed: undefined });
  }

  /** Puts the record of a run, under a key that is above all others of the database. */
  append(database: LogDatabase, key: Buffer, value: Buffer, runSeed = 0): void {
    this.puts.push({ database, key, value, isAppended: true, runSeed });
  }

  remove(database: LogDatabase, key: Buffer): void {
    this.#fitsInventory = false;
    this.removals.push({ database, key });
  }

  /** Deletes dead entries. A power cut may undo that, because the next start recognizes them again. */
  discard(database: LogDatabase, key: Buffer): void {
    this.removals.push({ database, key });
  }
}
