// The recent changes of the watched rows of a table, or of one of its indexes. Each change is stored once, however many ranges
// contain it, and is linked to the next change of its row. Readers therefore merge changes without any memory of their own.

import type { StoredRow } from "./stored-row.js";

export interface RoutedWrite {
  readonly row: StoredRow;
  /** The position of the row before the write. Undefined if the row did not exist, or was not in the index. */
  readonly from: string | undefined;
  /** The position of the row after the write. */
  readonly to: string | undefined;
  /** `WriteRouter.routedBytes` before the write. */
  readonly offset: number;
}

export interface Change extends RoutedWrite {
  readonly sequence: number;
  /** The sequence number of the row's previous change, or -1 if the log no longer had one. */
  readonly previous: number;
  /** The row's next change. */
  next: Change | undefined;
}

export class ChangeLog {
  /** The sequence number of the oldest change. */
  start = 0;
  readonly #changes: Change[] = [];
  readonly #lastOfRows = new Map<string, Change>();

  /** The sequence number that the next change will get. */
  get end(): number {
    return this.start + this.#changes.length;
  }

  at(sequence: number): Change | undefined {
    return this.#changes[sequence - this.start];
  }

  /** Returns the sequence number of a row's last change, or -1. */
  lastOf(recordKey: string): number {
    return this.#lastOfRows.get(recordKey)?.sequence ?? -1;
  }

  append({ row, from, to, offset }: RoutedWrite): void {
    const last = this.#lastOfRows.get(row.recordKey);
    const previous = last?.sequence ?? -1;
    const change: Change = { row, from, to, offset, sequence: this.end, previous, next: undefined };
    if (last !== undefined) last.next = change;
    this.#lastOfRows.set(row.recordKey, change);
    this.#changes.push(change);
  }

  dropBefore(offset: number): void {
    let count = 0;
    for (const change of this.#changes) {
      if (change.offset >= offset) break;
      if (change.next === undefined) this.#lastOfRows.delete(change.row.recordKey);
      count += 1;
    }
    this.#changes.splice(0, count);
    this.start += count;
  }
}
