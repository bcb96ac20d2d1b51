// One reader's place in the changes of a range. It reads them in rounds, and reduces each round to its net effect: the last value of
// each row that is in the range at the end, and a deletion for each other row that was in it at the start.

import type { Change } from "./change-log.js";
import type { StoredRow } from "./stored-row.js";
import { UPDATE_BYTES, UPDATE_CHANGES } from "./view-limits.js";
import type { Span, WatchedRange } from "./write-router.js";

/** The rows that have been collected for one update. */
export interface Batch {
  readonly rows: StoredRow[];
  bytes: number;
}

export class RangeCursor {
  #span: Span;
  /** These are sequence numbers of the range's log. */
  #unread: number;
  #roundStart: number;
  #roundEnd: number;
  /** The number of changes that the current call of `read` has looked at. */
  #visited = 0;

  constructor(
    private readonly range: WatchedRange,
    private readonly sendsAllDeletions: boolean,
  ) {
    this.#span = range.lastSpan;
    this.#unread = range.log.end;
    this.#roundStart = range.log.end;
    this.#roundEnd = range.log.end;
  }

  /** Returns the oldest unread change of the range. */
  peek(): Change | undefined {
    const { log } = this.range;
    for (let span: Span | undefined = this.#span; span !== undefined; span = span.next) {
      this.#span = span;
      this.#unread = Math.max(this.#unread, span.start, log.start);
      for (; this.#unread < span.end; this.#unread += 1) {
        const change = log.at(this.#unread);
        this.#visited += 1;
        if (this.#contains(change?.to) || this.#contains(change?.from)) return change;
      }
    }
    return undefined;
  }

  isInNextRound(recordKey: string): boolean {
    return this.range.log.lastOf(recordKey) >= this.#roundEnd;
  }

  beginRound(): void {
    this.#roundStart = this.#roundEnd;
    this.#roundEnd = this.range.log.end;
  }

  /** Adds rows of the round to a batch, and returns whether the round is over. */
  read(batch: Batch): boolean {
    this.#visited = 0;
    for (let change = this.peek(); this.#isInRound(change); change = this.peek()) {
      if (batch.bytes >= UPDATE_BYTES) return false;
      const row = this.#effectOf(change);
      if (row !== undefined) {
        batch.rows.push(row);
        batch.bytes += row.bytes;
      }
      this.#unread += 1;
      if (this.#visited >= UPDATE_CHANGES) return !this.#isInRound(this.peek());
    }
    return true;
  }

  /** A value is sent for the row's last change in the round, and a deletion for its first one. */
  #effectOf(change: Change): StoredRow | undefined {
    if (!this.#isInRound(change.next) && this.#contains(change.to)) return change.row;
    if (this.sendsAllDeletions) return this.#leavesForGood(change) ? change.row.deletion : undefined;
    if (change.previous >= this.#roundStart || !this.#contains(change.from)) return undefined;
    let last = change;
    while (this.#isInRound(last.next)) {
      last = last.next;
      this.#visited += 1;
    }
    return this.#contains(last.to) ? undefined : last.row.deletion;
  }

  /** Whether neither this change nor a later one of the round puts the row into the range. */
  #leavesForGood(first: Change): boolean {
    for (let change: Change | undefined = first; this.#isInRound(change); change = change.next) {
      this.#visited += 1;
      if (this.#contains(change.to)) return false;
    }
    return true;
  }

  #isInRound(change: Change | undefined): change is Change {
    return change !== undefined && change.sequence < this.#roundEnd;
  }

  #contains(position: string | undefined): boolean {
    const { start, end } = this.range.selected;
    return position !== undefined && start <= position && position < end;
  }
}
