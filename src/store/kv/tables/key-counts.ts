// Counts the keys of any interval without reading them. The keys are divided into blocks whose sizes are kept in memory,
// so only the blocks at the two ends are scanned.

import { type Bounds, boundsAfter } from "../../../util/rows.js";
import { intervalOf } from "../../../util/sorted-rows.js";
import type { BufferedTable } from "./buffered-table.js";

/** A block begins with this many keys, and is split when it has twice as many. */
export const BLOCK_KEYS = 256;

export interface KeyBlock {
  /** The block has the keys from this one up to that of the next block. The first block's is empty. */
  readonly key: string;
  count: number;
}

export class KeyCounts {
  #blocks: KeyBlock[] = [];
  readonly #table: Pick<BufferedTable<unknown>, "scanKeys">;

  constructor(table: Pick<BufferedTable<unknown>, "scanKeys">) {
    this.#table = table;
    this.load([]);
  }

  load(blocks: readonly KeyBlock[]): void {
    this.#blocks = blocks.length === 0 ? [{ key: "", count: 0 }] : blocks.map((block) => ({ ...block }));
  }

  /** Call it after the table has changed. */
  add(key: string, change: 1 | -1): void {
    const at = intervalOf(this.#blocks, key);
    const block = this.#blocks[at];
    if (block === undefined) return;
    block.count += change;
    if (block.count === 0 && at > 0) this.#blocks.splice(at, 1);
    if (block.count < 2 * BLOCK_KEYS) return;
    const middle = this.#keys(block.key, undefined, BLOCK_KEYS + 1)[BLOCK_KEYS];
    if (middle === undefined) return;
    this.#blocks.splice(at + 1, 0, { key: middle, count: block.count - BLOCK_KEYS });
    block.count = BLOCK_KEYS;
  }

  count({ start, end }: Bounds): number {
    if (end !== undefined && end <= start) return 0;
    const blocks = this.#blocks;
    const first = intervalOf(blocks, start);
    const last = end === undefined ? blocks.length : intervalOf(blocks, end);
    if (first === last) return this.#keys(start, end).length;
    let count = this.#keys(start, blocks[first + 1]?.key).length;
    for (let at = first + 1; at < last; at += 1) count += blocks[at]?.count ?? 0;
    const tail = blocks[last];
    return tail === undefined ? count : count + this.#keys(tail.key, end).length;
  }

  #keys(start: string, end: string | undefined, enough = Number.POSITIVE_INFINITY): string[] {
    const keys: string[] = [];
    for (let rest: Bounds | undefined = { start, end }; rest !== undefined && keys.length < enough;) {
      const chunk = this.#table.scanKeys(rest, Math.min(enough, 2 * BLOCK_KEYS));
      for (const { key, value } of chunk.rows) if (value !== undefined) keys.push(key);
      rest = boundsAfter(rest, chunk);
    }
    return keys;
  }
}
