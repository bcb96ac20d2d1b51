// Maps one group's log indexes to sequence numbers in the shared log. Consecutively written entries are stored as one run, so a
// long log that was written alone takes no more memory than a short one.

import type { LogIndex } from "../../core/types.js";

export class EntryPositions {
  /** Indexes are stored as offsets from this base, because small numbers need no heap allocation. */
  #base: LogIndex = 0n;
  /** Two numbers per run: its start offset and the sequence number of its first entry. A run ends where the next begins. */
  readonly #runs: number[] = [];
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
    let low = 0;
    let high = this.#runs.length / 2 - 1;
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if (this.#startOf(middle) <= distance) low = middle;
      else high = middle - 1;
    }
    return this.#expectedAt(distance, low);
  }

  /** Adds entries after the last one. If there are none, `index` may have any value. */
  append(index: LogIndex, sequence: number, count = 1): void {
    if (this.#end === this.#first) {
      this.#runs.length = 0;
      this.#base = index;
      this.#first = 0;
      this.#end = 0;
    }
    const runs = this.#runs.length / 2;
    if (runs === 0 || this.#expectedAt(this.#end, runs - 1) !== sequence)
      this.#runs.push(this.#end, sequence);
    this.#end += count;
  }

  /** Removes `index` and everything after it. */
  truncateFrom(index: LogIndex): void {
    const end = Math.max(this.#first, Number(index - this.#base));
    if (end >= this.#end) return;
    this.#end = end;
    let runs = this.#runs.length / 2;
    while (runs > 0 && this.#startOf(runs - 1) >= end) runs -= 1;
    this.#runs.length = runs * 2;
  }

  /** Removes everything before `index`. */
  dropBefore(index: LogIndex): void {
    const first = Math.min(this.#end, Number(index - this.#base));
    if (first <= this.#first) return;
    this.#first = first;
    let runs = 0;
    while (runs + 1 < this.#runs.length / 2 && this.#startOf(runs + 1) <= first) runs += 1;
    this.#runs.splice(0, runs * 2);
  }

  #startOf(run: number): number {
    return this.#runs[run * 2] ?? 0;
  }

  /** Returns the sequence number that the entry at `distance` has if it belongs to `run`. */
  #expectedAt(distance: number, run: number): number {
    return (this.#runs[run * 2 + 1] ?? 0) + distance - this.#startOf(run);
  }
}
