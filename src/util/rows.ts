// Rows of ordered tables, and the chunks in which they are scanned. Keys are binary strings, with one character for each byte, so
// that JavaScript orders them as LMDB does.

import { asBuffer } from "./bytes.js";

export interface Bounds {
  /** Inclusive. */
  readonly start: string;
  /** Exclusive. Undefined if there is no upper bound. */
  readonly end: string | undefined;
  readonly reverse?: boolean | undefined;
}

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

/** A binary string, or its bytes. */
export type RowKey = string | Uint8Array;

export function binaryString(bytes: RowKey): string {
  return typeof bytes === "string" ? bytes : asBuffer(bytes).toString("latin1");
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
  for (let up = 0, low = 0; ;) {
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
