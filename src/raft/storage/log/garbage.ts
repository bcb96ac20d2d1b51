// Tracks entries that no longer belong to the log, so that they can be deleted a bounded number at a time.

import type { LogIndex } from "../../core/types.js";

export class Garbage {
  /** Inclusive ranges, oldest first. They may overlap entries that have been appended since. */
  readonly #ranges: { from: LogIndex; to: LogIndex }[] = [];

  get isEmpty(): boolean {
    return this.#ranges.length === 0;
  }

  /** Number of keys left to check, including those that have been written again. */
  get size(): number {
    let size = 0n;
    for (const { from, to } of this.#ranges) size += to - from + 1n;
    return Number(size);
  }

  /** Replaces all ranges with these inclusive ones, after the log file was replaced. */
  replace(ranges: readonly { readonly from: LogIndex; readonly to: LogIndex }[]): void {
    this.#ranges.length = 0;
    for (const { from, to } of ranges) this.add(from, to);
  }

  /** Adds an inclusive range. Does nothing if `from` is greater than `to`. */
  add(from: LogIndex, to: LogIndex): void {
    if (from > to) return;
    const newest = this.#ranges[this.#ranges.length - 1];
    if (newest !== undefined && newest.to + 1n === from) newest.to = to;
    else this.#ranges.push({ from, to });
  }

  /** Takes up to `limit` indexes to delete now. Skips those within the log, `[first, last]`, which have been written again. */
  take(limit: number, first: LogIndex, last: LogIndex): LogIndex[] {
    const taken: LogIndex[] = [];
    for (let range = this.#ranges[0]; range !== undefined; range = this.#ranges[0]) {
      while (range.from <= range.to && taken.length < limit) {
        if (range.from >= first && range.from <= last) {
          range.from = last + 1n;
        } else {
          taken.push(range.from);
          range.from += 1n;
        }
      }
      if (range.from <= range.to) break;
      this.#ranges.shift();
    }
    return taken;
  }
}
