// Changes to records, in memory and in key order.

import { type Bounds, SortedRows } from "../../util/sorted-rows.js";

/** An estimate of the memory that a row occupies in addition to its key and value. */
const BYTES_PER_ROW = 128;

export interface BufferedRow {
  readonly key: string;
  /** Undefined means that the record is deleted. */
  value: string | undefined;
}

export class WriteBuffer {
  /** An upper estimate of the memory in use. */
  bytes = 0;
  readonly #rows = new Map<string, BufferedRow>();
  readonly #sorted = new SortedRows<BufferedRow>();
  /** Rows are sorted only when a range is read, because many workloads read none. */
  readonly #unsorted: BufferedRow[] = [];

  get(key: string): BufferedRow | undefined {
    return this.#rows.get(key);
  }

  set(key: string, value: string | undefined): void {
    const known = this.#rows.get(key);
    if (known !== undefined) {
      this.bytes += (value?.length ?? 0) - (known.value?.length ?? 0);
      known.value = value;
      return;
    }
    const row = { key, value };
    this.#rows.set(key, row);
    this.#unsorted.push(row);
    this.bytes += BYTES_PER_ROW + key.length + (value?.length ?? 0);
  }

  /** Returns the first rows within the bounds, including deleted ones. */
  first(bounds: Bounds, limit: number): BufferedRow[] {
    // One at a time, because the call stack can overflow here.
    for (let row = this.#unsorted.at(-1); row !== undefined; row = this.#unsorted.at(-1)) {
      this.#sorted.insert(row);
      this.#unsorted.length -= 1;
    }
    return this.#sorted.first(bounds, limit);
  }

  *changes(): Generator<readonly [string, string | undefined]> {
    for (const { key, value } of this.#rows.values()) yield [key, value];
  }
}
