// Maps one group's log indexes to sequence numbers in the shared log. Consecutively written entries are stored as one stretch, so a
// long log that was written alone takes no more memory than a short one.

import { type LogIndex, maxOf, minOf } from "../../core/types.js";
import { type GroupEntryKey, sequenceIn } from "./records/group-keys.js";
import { firstIndexOf } from "./records/run.js";

export class EntryPositions {
  /** Indexes are stored as offsets from this base, because small numbers need no heap allocation. */
  #base: LogIndex = 0n;
  /** Two numbers per stretch: its start offset and the sequence number of its first entry. A stretch ends where the next begins. */
  readonly #stretches: number[] = [];
  #first = 0;
  #end = 0;

  /** Number of entries. */
  get size(): number {
    return this.#end - this.#first;
  }

  /** Returns the sequence number of the entry at `index`, or undefined if there is none. */
  at(index: LogIndex): number | undefined {
    const distance = Number(index - this.#base);
    if (distance < this.#first || distance >= this.#end) return undefined;
    return this.#expectedAt(distance, this.#stretchAt(distance));
  }

  /** Returns the last index up to which the entries from `index` on have consecutive sequence numbers. */
  lastInSequence(index: LogIndex): LogIndex {
    const next = this.#stretchAt(Number(index - this.#base)) + 1;
    return this.#base + BigInt((this.#stretches[next * 2] ?? this.#end) - 1);
  }

  /** Returns how many entries of this run belong to the log. A run loses entries only at its two ends. */
  countOf(run: GroupEntryKey): number {
    const index = maxOf(firstIndexOf(run), this.#base + BigInt(this.#first));
    if (index > run.index || this.at(index) !== sequenceIn(run, index)) return 0;
    return Number(minOf(run.index, this.lastInSequence(index)) - index) + 1;
  }

  /** Adds entries after the last one. If there are none, `index` may have any value. */
  append(index: LogIndex, sequence: number, count = 1): void {
    if (this.#end === this.#first) {
      this.#stretches.length = 0;
      this.#base = index;
      this.#first = 0;
      this.#end = 0;
    }
    const stretches = this.#stretches.length / 2;
    if (stretches === 0 || this.#expectedAt(this.#end, stretches - 1) !== sequence)
      this.#stretches.push(this.#end, sequence);
    this.#end += count;
  }

  /** Removes `index` and everything after it. */
  truncateFrom(index: LogIndex): void {
    const end = Math.max(this.#first, Number(index - this.#base));
    if (end >= this.#end) return;
    this.#end = end;
    let stretches = this.#stretches.length / 2;
    while (stretches > 0 && this.#startOf(stretches - 1) >= end) stretches -= 1;
    this.#stretches.length = stretches * 2;
  }

  /** Removes everything before `index`. */
  dropBefore(index: LogIndex): void {
    const first = Math.min(this.#end, Number(index - this.#base));
    if (first <= this.#first) return;
    this.#first = first;
    let stretches = 0;
    while (stretches + 1 < this.#stretches.length / 2 && this.#startOf(stretches + 1) <= first)
      stretches += 1;
    this.#stretches.splice(0, stretches * 2);
  }

  #stretchAt(distance: number): number {
    let low = 0;
    let high = this.#stretches.length / 2 - 1;
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if (this.#startOf(middle) <= distance) low = middle;
      else high = middle - 1;
    }
    return low;
  }

  #startOf(stretch: number): number {
    return this.#stretches[stretch * 2] ?? 0;
  }

  /** Returns the sequence number that the entry at `distance` has if it belongs to `stretch`. */
  #expectedAt(distance: number, stretch: number): number {
    return (this.#stretches[stretch * 2 + 1] ?? 0) + distance - this.#startOf(stretch);
  }
}
