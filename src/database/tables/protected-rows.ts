// A range that runs towards an undefined bound excludes no row, so a handler that deletes its rows would empty the table.

import type { StateRecord } from "../records.js";

/** The rows that the running handler has read from such a range, and may not delete. */
export class ProtectedRows {
  #keys: Set<string> | undefined;

  /** Yields the rows, and protects each that is read. */
  *add(rows: Iterable<StateRecord>): Generator<StateRecord> {
    for (const record of rows) {
      this.#keys ??= new Set();
      this.#keys.add(record[0]);
      yield record;
    }
  }

  /** @param value is undefined for a deletion. @throws TypeError */
  checkWrite(key: string, value: string | undefined): void {
    if (value !== undefined || this.#keys?.has(key) !== true) return;
    throw new TypeError(
      "the handler deletes a row of a range whose end is undefined, or whose start is with reverse, which excludes no row: " +
        "skip the loop if there is no value, or leave that bound out if you mean all rows",
    );
  }

  clear(): void {
    this.#keys = undefined;
  }
}
