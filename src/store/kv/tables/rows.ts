// The tables of the store, and their rows on disk.

import type { Bounds, Chunk, RowKey } from "../../../util/rows.js";

/**
 * - `records`: the newest record of each key.
 * - `past`: the change log, in pages. A change holds the record that it replaced.
 * - `versions`: for each key, the positions in the change log at which a record of it was replaced.
 * - `deletions`: keys that may be missing in `records` although the history has records of them.
 * - `about`: leases, sessions and the state.
 */
export const TABLE_NAMES = ["about", "records", "past", "versions", "deletions"] as const;
export type TableName = (typeof TABLE_NAMES)[number];

/** The tables as they are on disk. Reads throw StorageFault for a row that fails its checksum. */
export interface TableFile {
  get(table: TableName, key: string): Uint8Array | undefined;
  /** May return fewer than `limit` rows if they are large. */
  scan(table: TableName, bounds: Bounds, limit: number): Chunk<Uint8Array>;
  scanKeys(table: TableName, bounds: Bounds, limit: number): Chunk<true>;
}

/** A row with its checksum, as it is written. */
export interface StoredRow {
  readonly table: TableName;
  readonly key: RowKey;
  /** Undefined removes the row. */
  readonly encoded: Uint8Array | undefined;
}
