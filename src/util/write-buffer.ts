// Changes that wait in memory to be written to a file. They can be read by key and in key order.

import { heldBytesOf } from "./bytes.js";
import { type Bounds, type Chunk, mergeChunks } from "./rows.js";
import { SortedRows } from "./sorted-rows.js";

export interface BufferedRow<Encoded = string> {
  readonly key: string;
  /** Undefined means that the row is deleted. */
  encoded: Encoded | undefined;
}

/** The changes of one table that go into one transaction. */
export interface WriteBatch<Row> {
  readonly rows: readonly Row[];
  /** Call it when the file has them, in the order in which the batches were closed. */
  written(): void;
}

/** The changes of one table that its file may not have yet. Newer ones hide older ones, and all of them hide the file's rows. */
export class WriteBuffers<Row extends BufferedRow<string | Uint8Array> = BufferedRow> {
  /** The buffer that takes changes. */
  open: WriteBuffer<Row>;
  /** The open buffer and those that are waiting for the disk, newest first. */
  #buffers: WriteBuffer<Row>[];

  /** @param bytesPerRow the memory that a row occupies in addition to its key and value */
  constructor(private readonly bytesPerRow = 128) {
    this.open = new WriteBuffer(bytesPerRow);
    this.#buffers = [this.open];
  }

  get(key: string): Row | undefined {
    for (const buffer of this.#buffers) {
      const row = buffer.get(key);
      if (row !== undefined) return row;
    }
    return undefined;
  }

  /** Merges the changes into a chunk of the file. Removed rows are included, so that the work is bounded however many there are. */
  overlay<V>(stored: Chunk<V>, bounds: Bounds, limit: number, decode: (row: Row) => V | undefined): Chunk<V> {
    return this.#buffers.reduceRight((lower, buffer) => {
      const found = buffer.first(bounds, limit);
      if (found.length === 0) return lower;
      const rows = found.map((row) => ({ key: row.key, value: decode(row) }));
      return mergeChunks({ rows, more: rows.length >= limit }, lower, bounds);
    }, stored);
  }

  /** The changes stay readable here until the batch is written. */
  closeBatch(): WriteBatch<Row> {
    const closed = this.open;
    // The disk is behind, and one scan must not be left to sort the whole backlog.
    if (this.#buffers.length > 2) closed.sort();
    this.open = new WriteBuffer(this.bytesPerRow);
    this.#buffers = [this.open, ...this.#buffers];
    return {
      rows: closed.rows(),
      written: () => {
        this.#buffers = this.#buffers.filter((buffer) => buffer !== closed);
      },
    };
  }
}

class WriteBuffer<Row extends BufferedRow<string | Uint8Array> = BufferedRow> {
  /** An estimate of the memory in use. */
  bytes = 0;
  readonly #rows = new Map<string, Row>();
  readonly #sorted = new SortedRows<Row>();
  /** Rows are sorted on demand, because most buffers are never scanned. */
  readonly #unsorted: Row[] = [];
  #nextUnsorted = 0;

  constructor(private readonly bytesPerRow: number) {}

  get size(): number {
    return this.#rows.size;
  }

  get(key: string): Row | undefined {
    // A lookup would hash the key first.
    return this.#rows.size === 0 ? undefined : this.#rows.get(key);
  }

  /** Keeps the object, and modifies it when its key is set again. */
  set(row: Row): void {
    const known = this.#rows.get(row.key);
    if (known === undefined) {
      this.bytes += this.#bytesOf(row);
      this.#rows.set(row.key, row);
      this.#unsorted.push(row);
    } else {
      this.bytes += this.#bytesOf(row) - this.#bytesOf(known);
      known.encoded = row.encoded;
    }
  }

  /** Returns the first rows within the bounds, including deleted ones. */
  first(bounds: Bounds, limit: number): Row[] {
    this.sort();
    return this.#sorted.first(bounds, limit);
  }

  /** Does the sorting that the next scan would otherwise do. */
  sort(): void {
    const rows = this.#unsorted;
    if (rows.length === 0) return;
    // Progress is recorded after each row, because a machine's handler can overflow the call stack here.
    for (let row = rows[this.#nextUnsorted]; row !== undefined; row = rows[this.#nextUnsorted]) {
      this.#sorted.insert(row);
      this.#nextUnsorted += 1;
    }
    rows.length = 0;
    this.#nextUnsorted = 0;
  }

  dropDeleted(): void {
    this.sort();
    this.#sorted.retain((row) => {
      if (row.encoded !== undefined) return true;
      this.bytes -= this.#bytesOf(row);
      this.#rows.delete(row.key);
      return false;
    });
  }

  rows(): Row[] {
    return [...this.#rows.values()];
  }

  #bytesOf({ key, encoded }: Row): number {
    return this.bytesPerRow + key.length + heldBytesOf(encoded ?? "");
  }
}
