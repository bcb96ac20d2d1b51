// A union of spans of keys, which finds a key in logarithmic time.

import { binaryString } from "../../../util/rows.js";
import { intervalOf } from "../../../util/sorted-rows.js";
import type { KeySpan } from "../kv-key-range.js";

/** Sorts after every binary key. */
const NO_END = "\u0100";

interface Interval {
  /** The inclusive start. */
  readonly key: string;
  readonly end: string;
}

export class KeyIntervals {
  /** Sorted and disjoint. */
  readonly #intervals: Interval[] = [];

  /** @param binary a key in the form of `binaryKey` */
  has(binary: string): boolean {
    const interval = this.#intervals[intervalOf(this.#intervals, binary)];
    return interval !== undefined && interval.key <= binary && binary < interval.end;
  }

  add({ start, end }: KeySpan): void {
    this.#insert({ key: binaryString(start), end: end === undefined ? NO_END : binaryString(end) });
  }

  addAll(other: KeyIntervals): void {
    for (const interval of other.#intervals) this.#insert(interval);
  }

  #insert({ key, end }: Interval): void {
    if (end <= key) return;
    const intervals = this.#intervals;
    const nearest = intervalOf(intervals, key);
    const from = (intervals[nearest]?.end ?? key) < key ? nearest + 1 : nearest;
    let to = from;
    for (let next = intervals[to]; next !== undefined && next.key <= end; next = intervals[++to]) {
      if (next.key < key) key = next.key;
      if (next.end > end) end = next.end;
    }
    intervals.splice(from, to - from, { key, end });
  }
}
