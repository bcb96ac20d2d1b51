// Rows of the store's ordered tables. Their keys are binary strings, with one character for each byte, so that
// JavaScript orders them as LMDB does.

import type { Bounds } from "../../../util/sorted-rows.js";

/**
 * - `records`: the newest record of each key.
 * - `past`: the change log, in pages. A change holds the record that it replaced.
 * - `versions`: for each key, the positions in the change log at which a record of it was replaced.
 * - `deletions`: keys that may be missing in `records` although the history has records of them.
 * - `about`: leases, sessions and the state.
 */
export const TABLE_NAMES = ["about", "records", "past", "versions", "deletions"] as const;
export type TableName = (typeof TABLE_NAMES)[number];

export type { Bounds };

export interface Row<V> {
  readonly key: string;
  /** Undefined if the row was removed. */
  readonly value: V | undefined;
}

/** The first rows within some bounds, in their direction. If there are more, it has at least one row. */
export interface Chunk<V> {
  readonly rows: readonly Row<V>[];
  readonly more: boolean;
}

/** The tables as they are on disk. Reads throw StorageFault for a row that fails its checksum. */
export interface TableFile {
  get(table: TableName, key: string): Uint8Array | undefined;
  /** May return fewer than `limit` rows if they are large. */
  scan(table: TableName, bounds: Bounds, limit: number): Chunk<Uint8Array>;
  scanKeys(table: TableName, bounds: Bounds, limit: number): Chunk<true>;
}

/** A binary string, or its bytes. */
export type RowKey = string | Uint8Array;

/** A row with its checksum, as it is written. */
export interface StoredRow {
  readonly table: TableName;
  readonly key: RowKey;
  /** Undefined removes the row. */
  readonly encoded: Uint8Array | undefined;
}

export function binaryString(bytes: RowKey): string {
  if (typeof bytes === "string") return bytes;
  const buffer = Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  return buffer.toString("latin1");
}

export function bytesOf(binary: string): Buffer {
  return Buffer.from(binary, "latin1");
}

/** Returns the bounds that remain after a chunk, or undefined if there are no more rows. */
export function boundsAfter(bounds: Bounds, { rows, more }: Chunk<unknown>): Bounds | undefined {
  const last = more ? rows.at(-1) : undefined;
  if (last === undefined) return undefined;
  const { start, end, reverse } = bounds;
  return reverse === true ? { start, end: last.key, reverse } : { start: `${last.key}\0`, end };
}

/** Merges two chunks of the same bounds, as far as both reach. For equal keys, the row of `upper` wins. */
export function mergeChunks<V>(upper: Chunk<V>, lower: Chunk<V>, { reverse }: Bounds): Chunk<V> {
  if (upper.rows.length === 0) return lower;
  const rows: Row<V>[] = [];
  for (let up = 0, low = 0; ; ) {
    const above = upper.rows[up];
    const below = lower.rows[low];
    if ((above === undefined && upper.more) || (below === undefined && lower.more))
      return { rows, more: true };
    const isUpperNext =
      above !== undefined &&
      (below === undefined || (reverse === true ? above.key >= below.key : above.key <= below.key));
    const next = isUpperNext ? above : below;
    if (next === undefined) return { rows, more: false };
    rows.push(next);
    if (isUpperNext) up += 1;
    if (below?.key === next.key) low += 1;
  }
}
