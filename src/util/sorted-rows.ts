// Keeps rows in key order, split into blocks so that an insertion moves only a few rows.

import type { Bounds } from "./rows.js";

const MAX_BLOCK_ROWS = 256;

interface Block<R> {
  /** Every row of this block has a key at or above this one, and every row of earlier blocks is below it. */
  readonly key: string;
  rows: R[];
}

export class SortedRows<R extends { readonly key: string }> {
  #blocks: Block<R>[] = [{ key: "", rows: [] }];

  /** The key must be new. */
  insert(row: R): void {
    const at = intervalOf(this.#blocks, row.key);
    const rows = this.#blocks[at]?.rows ?? [];
    rows.splice(lowerBound(rows, row.key), 0, row);
    const middle = rows.length > MAX_BLOCK_ROWS ? rows[MAX_BLOCK_ROWS / 2] : undefined;
    if (middle === undefined) return;
    this.#blocks.splice(at + 1, 0, { key: middle.key, rows: rows.splice(MAX_BLOCK_ROWS / 2) });
  }

  /** The key must exist. */
  remove(key: string): void {
    const at = intervalOf(this.#blocks, key);
    const rows = this.#blocks[at]?.rows ?? [];
    rows.splice(lowerBound(rows, key), 1);
    if (at > 0 && rows.length === 0) this.#blocks.splice(at, 1);
  }

  /** Visits all rows in order, and keeps those for which `keep` returns true. */
  retain(keep: (row: R) => boolean): void {
    for (const block of this.#blocks) block.rows = block.rows.filter(keep);
    this.#blocks = this.#blocks.filter(({ rows }, at) => at === 0 || rows.length > 0);
  }

  /** Returns the first `limit` rows within the bounds, in descending order if `reverse` is set. */
  first({ start, end, reverse }: Bounds, limit: number): R[] {
    const blocks = this.#blocks;
    const found: R[] = [];
    const step = reverse === true ? -1 : 1;
    const from = reverse === true ? end : start;
    for (let at = from === undefined ? blocks.length - 1 : intervalOf(blocks, from); ; at += step) {
      const rows = blocks[at]?.rows;
      if (rows === undefined) return found;
      const bound = from === undefined ? rows.length : lowerBound(rows, from);
      for (let index = reverse === true ? bound - 1 : bound; index >= 0; index += step) {
        const row = rows[index];
        if (row === undefined) break;
        if (found.length >= limit || row.key < start || (end !== undefined && row.key >= end)) return found;
        found.push(row);
      }
    }
  }
}

/** The index of the first item whose key is not below `key`, in items that are sorted by key. */
function lowerBound(items: readonly { readonly key: string }[], key: string): number {
  let low = 0;
  for (let high = items.length; low < high;) {
    const middle = (low + high) >>> 1;
    if ((items[middle]?.key ?? key) < key) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Returns the index of the item whose interval contains `key`. Each item's key is the start of its interval. */
export function intervalOf(items: readonly { readonly key: string }[], key: string): number {
  const at = lowerBound(items, key);
  return items[at]?.key === key ? at : Math.max(at - 1, 0);
}
