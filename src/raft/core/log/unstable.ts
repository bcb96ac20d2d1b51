// The tail of the log that has not been handed to the storage yet, and any pending snapshot that replaces the whole log. The
// array is owned by this class and grows in place. Callers get copies of it, and entries are frozen.

import type { Entry, Snapshot } from "../../../gen/eraftpb_pb.js";
import { InvariantViolation, invariant } from "../errors.js";
import { endOfFit, snapshotPosition } from "../messages.js";
import { type LogIndex, NO_LIMIT, type Term } from "../types.js";

export class Unstable {
  /** A snapshot waiting to be installed before `entries`. */
  snapshot: Snapshot | undefined;
  /** `entries[i]` has index `offset + i`. */
  entries: Entry[] = [];
  /** The index of the first entry that the storage does not hold. */
  offset: LogIndex;

  constructor(offset: LogIndex) {
    this.offset = offset;
  }

  /** Returns the first index after the pending snapshot, or undefined if there is none and the storage must be asked. */
  maybeFirstIndex(): LogIndex | undefined {
    return this.snapshot === undefined ? undefined : snapshotPosition(this.snapshot).index + 1n;
  }

  /** Returns the last index, or undefined if there are no unstable entries and no pending snapshot. */
  maybeLastIndex(): LogIndex | undefined {
    const { length } = this.entries;
    if (length > 0) return this.entries[length - 1]?.index;
    return this.snapshot === undefined ? undefined : snapshotPosition(this.snapshot).index;
  }

  /** The term at `index`, if it is known here. */
  maybeTerm(index: LogIndex): Term | undefined {
    if (index < this.offset) {
      if (this.snapshot === undefined) return undefined;
      const position = snapshotPosition(this.snapshot);
      return position.index === index ? position.term : undefined;
    }
    return this.entries[Number(index - this.offset)]?.term;
  }

  /** Whether this entry is in the tail. */
  holds(index: LogIndex, term: Term): boolean {
    return index >= this.offset && this.maybeTerm(index) === term;
  }

  /**
   * Records that the storage serves everything up to (index, term). Ignored if that entry has been replaced since: an
   * acknowledgement of overwritten entries must not drop their replacements (etcd: ABA).
   */
  stableTo(index: LogIndex, term: Term): void {
    if (!this.holds(index, term)) return;
    this.entries = this.entries.slice(Number(index + 1n - this.offset));
    this.offset = index + 1n;
  }

  /** Records that the storage serves the snapshot that ends at `index`. */
  stableSnapshot(index: LogIndex): void {
    if (this.snapshot !== undefined && snapshotPosition(this.snapshot).index === index)
      this.snapshot = undefined;
  }

  /** Discards the tail and makes `snapshot` the pending snapshot. */
  restore(snapshot: Snapshot): void {
    this.entries = [];
    this.offset = snapshotPosition(snapshot).index + 1n;
    this.snapshot = snapshot;
  }

  /** Appends entries, replacing any existing entries from the first one's index onwards. */
  truncateAndAppend(entries: readonly Entry[]): void {
    const first = entries[0];
    if (first === undefined) return;
    const after = first.index;
    const end = this.offset + BigInt(this.entries.length);
    if (after === end) {
      this.#push(entries);
    } else if (after <= this.offset) {
      // The entries may overlap stored ones. The storage truncates those when it receives these.
      this.offset = after;
      this.entries = [...entries];
    } else {
      invariant(after < end, () => `append at ${after} leaves a gap after ${end - 1n}`);
      this.entries.length = Number(after - this.offset);
      this.#push(entries);
    }
  }

  /** Returns a copy of the entries of `[low, high)`, all of which must be unstable: as many as fit, but at least one. */
  slice(low: LogIndex, high: LogIndex, maxBytes: number = NO_LIMIT): Entry[] {
    const end = this.offset + BigInt(this.entries.length);
    if (low > high || low < this.offset || high > end) {
      throw new InvariantViolation(`unstable slice [${low}, ${high}) outside of [${this.offset}, ${end})`);
    }
    const start = Number(low - this.offset);
    return this.entries.slice(start, endOfFit(this.entries, start, Number(high - this.offset), maxBytes));
  }

  #push(entries: readonly Entry[]): void {
    for (const entry of entries) this.entries.push(entry);
  }
}
