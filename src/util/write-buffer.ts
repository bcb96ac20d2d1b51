// Changes that wait in memory to be written to a file. They can be read by key and in key order.

import { type Bounds, SortedRows } from "./sorted-rows.js";

export interface BufferedRow<Encoded = string> {
  readonly key: string;
  /** Undefined means that the row is deleted. */
  encoded: Encoded | undefined;
}

export class WriteBuffer<Row extends BufferedRow<string | Uint8Array> = BufferedRow> {
  /** An estimate of the memory in use. */
  bytes = 0;
  readonly #rows = new Map<string, Row>();
  readonly #sorted = new SortedRows<Row>();
  /** Rows are sorted on demand, because most buffers are never scanned. */
  readonly #unsorted: Row[] = [];
  #nextUnsorted = 0;

  /** @param bytesPerRow the memory that a row occupies in addition to its key and value */
  constructor(private readonly bytesPerRow = 128) {}

  get size(): number {
    return this.#rows.size;
  }

  get(key: string): Row | undefined {
    return this.#rows.get(key);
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

  *changes(): Generator<readonly [string, Row["encoded"]]> {
    for (const { key, encoded } of this.#rows.values()) yield [key, encoded];
  }

  #bytesOf({ key, encoded }: Row): number {
    return this.bytesPerRow + key.length + (encoded?.length ?? 0);
  }
}
