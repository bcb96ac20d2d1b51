// The current records of a durable machine: its store, overlaid with the changes that have not been written yet.

import type { Bounds } from "../../util/sorted-rows.js";
import { type BufferedRow, WriteBuffer } from "../../util/write-buffer.js";
import type { StateRecord } from "../records.js";
import { EmptySpans } from "./empty-spans.js";
import type { RecordStore } from "./record-store.js";

const FIRST_PAGE_RECORDS = 4;
const MAX_PAGE_RECORDS = 256;
/** Fewer deleted records are passed faster than they are remembered. */
const MIN_SPAN_RECORDS = 4;
/** It is above every key. */
const END_OF_KEYS = "\xff";

/** A new object replaces it whenever the contents of the store change, so iterations notice that their page is out of date. */
interface Layers {
  readonly store: RecordStore;
  /** The changes that are being written. The store may or may not show them yet. */
  readonly flushing: WriteBuffer | undefined;
  readonly pending: WriteBuffer;
}

export class BufferedRecords {
  #layers: Layers;
  #empty = new EmptySpans();

  constructor(store: RecordStore) {
    this.#layers = { store, flushing: undefined, pending: new WriteBuffer() };
  }

  get store(): RecordStore {
    return this.#layers.store;
  }

  get pending(): WriteBuffer {
    return this.#layers.pending;
  }

  get(key: string): string | undefined {
    const { store, flushing, pending } = this.#layers;
    const row = pending.get(key) ?? flushing?.get(key);
    return row === undefined ? store.get(key) : row.encoded;
  }

  set(key: string, value: string | undefined): void {
    if (value !== undefined) this.#empty.remove(key);
    this.#layers.pending.set({ key, encoded: value });
  }

  /**
   * Each step yields the record that follows the previous one at that moment. The result therefore does not depend on which layer
   * holds a record, which differs from node to node.
   */
  *range(bounds: Bounds): Generator<StateRecord> {
    const { reverse = false } = bounds;
    let { start, end = END_OF_KEYS } = bounds;
    let layers: Layers | undefined;
    /** The next records of the store, last one first. Undefined when the store has no more. */
    let page: StateRecord[] | undefined;
    let pageRecords = FIRST_PAGE_RECORDS;
    /** Where the search for the next record began, and how many deleted ones it has passed. */
    let origin = reverse ? end : start;
    let passed = 0;
    while (start < end) {
      const position = reverse ? this.#empty.skipBackward(end) : this.#empty.skipForward(start);
      if (position !== (reverse ? end : start)) {
        if (reverse) end = position;
        else start = position;
        if (start >= end) return;
        layers = undefined;
      }
      const rest = { start, end, reverse };
      if (layers !== this.#layers || page?.length === 0) {
        layers = this.#layers;
        page = layers.store.scan(rest, pageRecords).reverse();
        if (page.length === 0) page = undefined;
        pageRecords = Math.min(4 * pageRecords, MAX_PAGE_RECORDS);
      }
      const stored = page?.at(-1);
      let next: BufferedRow | undefined = stored && { key: stored[0], encoded: stored[1] };
      for (const buffer of [layers.flushing, layers.pending]) {
        const row = buffer?.first(rest, 1)[0];
        if (
          row !== undefined &&
          (next === undefined || (reverse ? row.key >= next.key : row.key <= next.key))
        )
          next = row;
      }
      if (passed >= MIN_SPAN_RECORDS && (next === undefined || next.encoded !== undefined)) {
        if (reverse) this.#empty.add(next === undefined ? start : `${next.key}\0`, origin);
        else this.#empty.add(origin, next?.key ?? end);
      }
      if (next === undefined) return;
      if (next.key === stored?.[0]) page?.pop();
      if (reverse) end = next.key;
      else start = `${next.key}\0`;
      passed += 1;
      if (next.encoded === undefined) continue;
      yield [next.key, next.encoded];
      origin = reverse ? end : start;
      passed = 0;
    }
  }

  /** Returns the pending changes, which stay readable until `endFlush`. */
  beginFlush(): WriteBuffer {
    const { store, pending } = this.#layers;
    this.#layers = { store, flushing: pending, pending: new WriteBuffer() };
    return pending;
  }

  endFlush(): void {
    this.#layers = { ...this.#layers, flushing: undefined };
    this.#empty = new EmptySpans();
  }

  replaceStore(store: RecordStore, pending: WriteBuffer): void {
    this.#layers = { store, flushing: undefined, pending };
    this.#empty = new EmptySpans();
  }
}
