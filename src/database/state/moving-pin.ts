// The records of a file as they were at one moment, for a snapshot or a comparison. LMDB reuses no page while a pin is held, so the
// file would grow with every write. This pin therefore moves forward after each write, and keeps the earlier values of the
// changed records that it has yet to read.

import { type StateRecord, weightOf } from "../records.js";
import type { PinnedRecords } from "./backend.js";
import { BufferedRecords } from "./buffered-records.js";
import type { RecordSource } from "./record-store.js";

/** With this much memory in earlier values, the pin stays where it is, and the file grows instead. */
const MAX_EARLIER_BYTES = 32 * 1024 * 1024;
/** It also stays after this many new keys. The reader skips adjacent ones in one step, which blocks the event loop. */
const MAX_NEW_KEYS = 50_000;
const PAGE_WEIGHT = 16 * 1024;

export interface PinnedFile {
  /** Reads the latest value. */
  get(key: string): string | undefined;
  pin(): FilePin;
}

export interface FilePin {
  /** Yields the pinned records from this key on. */
  read(start: string): Iterator<StateRecord, void>;
  release(): void;
}

export class MovingPin {
  readonly records: PinnedRecords["records"] = this.#read();
  /** The earlier values, laid over the records of the current pin. */
  readonly #earlier = new BufferedRecords<RecordSource>({
    get: (key) => this.file.get(key),
    scan: ({ start }) => this.#readPage(start),
  });
  readonly #newKeys = new Set<string>();
  #pin: FilePin;
  /** Continues at the key `start` of the current pin. */
  #cursor: { readonly start: string; readonly records: Iterator<StateRecord, void> } | undefined;

  /** @param position the lowest key that is still needed */
  constructor(
    private readonly file: PinnedFile,
    private position: string,
  ) {
    this.#pin = file.pin();
  }

  /** Must be called for each key of a write, before the write begins. */
  willChange(key: string): void {
    if (key < this.position || this.#isFull) return;
    const value = this.#earlier.get(key);
    if (value === undefined) this.#newKeys.add(key);
    this.#earlier.set(key, value);
  }

  /** Must be called when that write is complete. */
  written(): void {
    if (this.#isFull) return;
    const previous = this.#pin;
    this.#pin = this.file.pin();
    this.#cursor = undefined;
    previous.release();
  }

  release(): void {
    this.#pin.release();
  }

  get #isFull(): boolean {
    return this.#earlier.pendingBytes >= MAX_EARLIER_BYTES || this.#newKeys.size >= MAX_NEW_KEYS;
  }

  *#read(): Generator<StateRecord> {
    for (const record of this.#earlier.range({ start: this.position, end: undefined })) {
      this.position = record[0];
      yield record;
    }
  }

  #readPage(start: string): StateRecord[] {
    const records = this.#cursor?.start === start ? this.#cursor.records : this.#pin.read(start);
    const page: StateRecord[] = [];
    for (let weight = 0; weight < PAGE_WEIGHT;) {
      const { done, value: record } = records.next();
      if (done === true) break;
      page.push(record);
      weight += weightOf(record);
    }
    const last = page.at(-1);
    this.#cursor = last && { start: `${last[0]}\0`, records };
    return page;
  }
}
