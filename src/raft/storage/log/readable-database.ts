// The part of lmdb's `Database` by which the log reads. lmdb's own declarations fail without `skipLibCheck`, and this package's
// must not.

import type { Seek } from "./stored-entries.js";
import type { StoredItem } from "./write-set.js";

interface KeyRange {
  readonly start?: Buffer;
  /** Exclusive. */
  readonly end?: Buffer;
  readonly limit?: number;
  readonly reverse?: boolean;
}

export interface ReadableDatabase {
  getKeys(range: KeyRange): Iterable<Buffer>;
  getRange(range: KeyRange): Iterable<StoredItem>;
}

export function seekIn(database: ReadableDatabase): Seek {
  return (start) => {
    const [item] = database.getRange({ start, limit: 1 });
    return item;
  };
}
