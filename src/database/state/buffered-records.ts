// Ordered records, overlaid with changes that they do not contain yet. The record store is overlaid with the changes that
// wait for the disk, and on the leader of a database, that in turn with the writes of the entries in flight.

import type { LogIndex } from "../../raft/core/types.js";
import { type Bounds, boundsAfter, type Chunk, type Row } from "../../util/rows.js";
import { intervalOf } from "../../util/sorted-rows.js";
import { type BufferedRow, type WriteBatch, WriteBuffers } from "../../util/write-buffer.js";
import type { StateRecord } from "../records.js";
import { CachedPages, type PageCache } from "./page-cache.js";
import type { RecordSource, RecordStore } from "./record-store.js";

const FIRST_PAGE_RECORDS = 8;
const PAGE_GROWTH = 8;
const MAX_PAGE_RECORDS = 256;
/** A page of large records ends early, because its reader may need only the first. */
const MAX_PAGE_LENGTH = 256 * 1024;
/** A count handles this many buffered changes at a time, so that one with a limit need not visit them all. */
const COUNT_STEP_CHANGES = 64;
/** Fewer deleted records are passed faster than they are remembered. */
const MIN_SPAN_RECORDS = 4;
/** It is above every key. */
const END_OF_KEYS = "\xff";

const NO_ROWS: Chunk<string> = { rows: [], more: false };

function precedes([key]: StateRecord, buffered: Row<string> | undefined, reverse: boolean): boolean {
  return buffered === undefined || (reverse ? key > buffered.key : key < buffered.key);
}

export type CountedSource = RecordSource & Pick<RecordStore, "has" | "count">;

export class BufferedRecords<Store extends RecordSource = RecordStore> {
  #store: Store;
  #buffers = new WriteBuffers();
  /** Counts the changes of the store, so that iterations notice when their page is out of date. */
  #storeVersion = 0;
  /** Also counts the changes of the buffers. */
  #version = 0;
  #empty = new EmptySpans();
  readonly #pages: CachedPages | undefined;

  /** @param cache keeps pages of the store, which may then change only through `flush` and `replaceStore` */
  constructor(store: Store, cache?: PageCache) {
    this.#store = store;
    this.#pages = cache && new CachedPages(cache);
  }

  get store(): Store {
    return this.#store;
  }

  get pendingBytes(): number {
    return this.#buffers.open.bytes;
  }

  get(key: string): string | undefined {
    const row = this.#buffers.get(key);
    return row === undefined ? this.#store.get(key) : row.encoded;
  }

  has(this: BufferedRecords<CountedSource>, key: string): boolean {
    const row = this.#buffers.get(key);
    return row === undefined ? this.#store.has(key) : row.encoded !== undefined;
  }

  /** Corrects the store's count for each buffered key. The store is asked about each, because it may have the change already. */
  count(this: BufferedRecords<CountedSource>, bounds: Bounds, limit: number): number {
    const { end = END_OF_KEYS } = bounds;
    let count = 0;
    for (let start = this.#empty.skipForward(bounds.start); start < end && count < limit;) {
      let changes = this.#buffers.overlay(NO_ROWS, { start, end }, COUNT_STEP_CHANGES, (row) => row.encoded);
      // Leading deletions get a step of their own, which the next count can skip if it turns out to be empty.
      const firstPut = changes.rows.findIndex(({ value }) => value !== undefined);
      const deletions = firstPut < 0 ? changes.rows.length : firstPut;
      if (deletions >= MIN_SPAN_RECORDS) changes = { rows: changes.rows.slice(0, deletions), more: true };
      const countBefore = count;
      const next = boundsAfter({ start, end }, changes)?.start ?? end;
      const stored = this.#store.count({ start, end: next }, limit - count + changes.rows.length);
      count += stored;
      for (const { key, value } of changes.rows) {
        if (value !== undefined) count += 1;
        if (stored > 0 && this.#store.has(key)) count -= 1;
      }
      if (deletions >= MIN_SPAN_RECORDS && count === countBefore) this.#empty.add(start, next);
      start = this.#empty.skipForward(next);
    }
    return Math.min(count, limit);
  }

  set(key: string, value: string | undefined): void {
    this.#version += 1;
    if (value !== undefined) this.#empty.remove(key);
    this.#buffers.open.set({ key, encoded: value });
  }

  /** See `RecordStore.scan`. */
  scan(bounds: Bounds, limit: number): readonly StateRecord[] {
    const { start, end = END_OF_KEYS } = bounds;
    if (start >= end) return [];
    if (this.#firstChange(bounds) === undefined) return this.#storedPage(bounds, limit);
    const page: StateRecord[] = [];
    let length = 0;
    for (const record of this.range(bounds, limit)) {
      length += record[1].length;
      if (page.push(record) >= limit || length >= MAX_PAGE_LENGTH) break;
    }
    return page;
  }

  /**
   * Each step yields the record that follows the previous one at that moment. The result therefore does not depend on which layer
   * holds a record, which differs from node to node.
   * @param fixedPageRecords how many records are read ahead. By default, that grows with each page.
   */
  *range(bounds: Bounds, fixedPageRecords?: number): Generator<StateRecord> {
    const { reverse = false } = bounds;
    let { start, end = END_OF_KEYS } = bounds;
    let pageVersion: number | undefined;
    /** The next records of the store, last one first. Undefined when the store has no more. */
    let page: StateRecord[] | undefined;
    let pageRecords = fixedPageRecords ?? FIRST_PAGE_RECORDS;
    /** Where the search for the next record began, and how many deleted ones it has passed. */
    let origin = reverse ? end : start;
    let passed = 0;
    while (start < end) {
      const position = reverse ? this.#empty.skipBackward(end) : this.#empty.skipForward(start);
      if (position !== (reverse ? end : start)) {
        if (reverse) end = position;
        else start = position;
        if (start >= end) return;
        pageVersion = undefined;
      }
      const rest = { start, end, reverse };
      if (pageVersion !== this.#storeVersion || page?.length === 0) {
        pageVersion = this.#storeVersion;
        page = this.#storedPage(rest, pageRecords).toReversed();
        if (page.length === 0) page = undefined;
        pageRecords = fixedPageRecords ?? Math.min(PAGE_GROWTH * pageRecords, MAX_PAGE_RECORDS);
      }
      const stored = page?.at(-1);
      const buffered = this.#firstChange(rest);
      const next =
        stored !== undefined && precedes(stored, buffered, reverse)
          ? { key: stored[0], value: stored[1] }
          : buffered;
      if (passed >= MIN_SPAN_RECORDS && (next === undefined || next.value !== undefined)) {
        if (reverse) this.#empty.add(next === undefined ? start : `${next.key}\0`, origin);
        else this.#empty.add(origin, next?.key ?? end);
      }
      if (next === undefined) return;
      if (next.key === stored?.[0]) page?.pop();
      let { key } = next;
      if (next.value !== undefined) {
        const version = this.#version;
        // A stored record is passed on itself, because it may have a template.
        yield next === buffered || stored === undefined ? [key, next.value] : stored;
        // While nothing changes, the records before the next buffered one need no further search.
        while (version === this.#version) {
          const record = page?.at(-1);
          if (record === undefined || !precedes(record, buffered, reverse)) break;
          page?.pop();
          key = record[0];
          yield record;
        }
      }
      if (reverse) end = key;
      else start = `${key}\0`;
      passed = next.value === undefined ? passed + 1 : 0;
      if (passed === 0) origin = reverse ? end : start;
    }
  }

  /** The pending changes stay readable until the store has them. */
  closeBatch(): WriteBatch<BufferedRow> {
    const { rows, written } = this.#buffers.closeBatch();
    return {
      rows,
      written: () => {
        written();
        this.#storeChanged();
      },
    };
  }

  /** Writes the pending changes to the store. */
  async flush(this: BufferedRecords, appliedIndex: LogIndex): Promise<void> {
    const { rows, written } = this.closeBatch();
    await this.#store.write(
      rows.map(({ key, encoded }) => [key, encoded]),
      appliedIndex,
    );
    this.#pages?.written(rows);
    written();
  }

  replaceStore(store: Store, pending: "keep" | "discard"): void {
    this.#store = store;
    this.#pages?.replaced();
    if (pending === "discard") this.#buffers = new WriteBuffers();
    this.#storeChanged();
  }

  #storedPage(bounds: Bounds, limit: number): readonly StateRecord[] {
    return this.#pages?.scan(this.#store, bounds, limit) ?? this.#store.scan(bounds, limit);
  }

  #firstChange(bounds: Bounds): Row<string> | undefined {
    return this.#buffers.overlay(NO_ROWS, bounds, 1, (row) => row.encoded).rows[0];
  }

  #storeChanged(): void {
    this.#storeVersion += 1;
    this.#version += 1;
    this.#empty = new EmptySpans();
  }
}

/** From `key`, inclusive, to `end`, exclusive. */
interface Span {
  readonly key: string;
  readonly end: string;
}

/**
 * Spans of keys that are known to contain no record. Deleted records stay in the buffers until the next flush, so without these a queue
 * would pass all rows that it has taken each time it looks for the first one.
 */
class EmptySpans {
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
