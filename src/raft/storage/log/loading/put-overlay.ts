// Merges the puts of a lost batch into the items of the file as they are read, so that a reader sees what a start would restore.

import type { LogDatabase } from "../../../../gen/records/raft_pb.js";
import type { Put } from "../write-set.js";

const NONE: readonly Put[] = [];

/** The items must be read in the order of their databases and keys. */
export class PutOverlay {
  readonly #puts: readonly Put[];
  #next = 0;

  constructor(puts: readonly Put[]) {
    this.#puts = puts.toSorted((one, other) => compare(one, other.database, other.key));
  }

  /** Returns the puts up to and including this key that were not taken yet. */
  takeUpTo(database: LogDatabase, key: Buffer): readonly Put[] {
    const start = this.#next;
    for (let put = this.#puts[start]; put !== undefined; put = this.#puts[this.#next]) {
      if (compare(put, database, key) > 0) break;
      this.#next += 1;
    }
    return this.#next === start ? NONE : this.#puts.slice(start, this.#next);
  }

  /** Whether the last put that was taken has this key. */
  hasReplaced(database: LogDatabase, key: Buffer): boolean {
    const last = this.#next === 0 ? undefined : this.#puts[this.#next - 1];
    return last !== undefined && compare(last, database, key) === 0;
  }

  takeRest(): readonly Put[] {
    const rest = this.#puts.slice(this.#next);
    this.#next = this.#puts.length;
    return rest;
  }
}

function compare(put: Put, database: LogDatabase, key: Buffer): number {
  return put.database - database || put.key.compare(key);
}
