// Spans of keys that are known to contain no record. Deleted records stay in the buffers until the next flush, so without these a
// queue would pass all rows that it has taken each time it looks for the first one.

import { intervalOf } from "../../util/sorted-rows.js";

/** From `key`, inclusive, to `end`, exclusive. */
interface Span {
  readonly key: string;
  readonly end: string;
}

export class EmptySpans {
  /** Sorted, and without overlaps. */
  readonly #spans: Span[] = [];

  /** Returns the lowest key from `start` on at which there may be a record. */
  skipForward(start: string): string {
    const span = this.#spans[intervalOf(this.#spans, start)];
    return span !== undefined && span.key <= start && start < span.end ? span.end : start;
  }

  /** Returns the lowest upper bound that excludes no record below `end`. */
  skipBackward(end: string): string {
    const span = this.#spans[intervalOf(this.#spans, end)];
    return span !== undefined && span.key < end && end <= span.end ? span.key : end;
  }

  add(start: string, end: string): void {
    const spans = this.#spans;
    const merged = { key: this.skipBackward(start), end: this.skipForward(end) };
    let from = intervalOf(spans, merged.key);
    if ((spans[from]?.key ?? merged.key) < merged.key) from += 1;
    let to = from;
    while ((spans[to]?.key ?? merged.end) < merged.end) to += 1;
    spans.splice(from, to - from, merged);
  }

  /** Call it when a record is written. */
  remove(key: string): void {
    const at = intervalOf(this.#spans, key);
    const span = this.#spans[at];
    if (span === undefined || key < span.key || key >= span.end) return;
    const parts = [
      { key: span.key, end: key },
      { key: `${key}\0`, end: span.end },
    ];
    this.#spans.splice(at, 1, ...parts.filter((part) => part.key < part.end));
  }
}
