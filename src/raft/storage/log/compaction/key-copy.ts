// Copies the receipts of idempotency keys into another file. Those that batches change meanwhile are copied again.

import { takeBytes } from "../../../../util/bytes.js";
import type { LogEnvironment } from "../environment.js";
import { KeyChanges } from "../key-changes.js";

const SLICE_ITEMS = 1_024;
const SLICE_BYTES = 1024 * 1024;
/** Appended to a key to get the smallest key after it. */
const AFTER = Buffer.from([0]);

export class KeyCopy {
  #next: Buffer = AFTER;
  #missed = new KeyChanges();

  constructor(private readonly from: LogEnvironment) {}

  /** Must be called when a batch with changes is on disk. */
  written({ pages }: KeyChanges): void {
    for (const { key, record } of pages.values()) this.#missed.set(key, record);
  }

  /**
   * Copies the changes since the last call, and the next records. Returns false if there were no more records. The records keep
   * their checksums, so damage stays visible.
   */
  async copySome(to: LogEnvironment): Promise<boolean> {
    const { keys } = this.from;
    if (keys === undefined) return false;
    const changes = this.#missed;
    this.#missed = new KeyChanges();
    const range = keys.getRange({ start: this.#next, limit: SLICE_ITEMS });
    const items = takeBytes(range, SLICE_BYTES, ({ value }) => value.length);
    for (const { key, value } of items) changes.set(key, value);
    const last = items.at(-1);
    if (last !== undefined) this.#next = Buffer.concat([last.key, AFTER]);
    await to.fillKeys(changes);
    const bytes = items.reduce((sum, { value }) => sum + value.length, 0);
    return items.length === SLICE_ITEMS || bytes >= SLICE_BYTES;
  }
}
