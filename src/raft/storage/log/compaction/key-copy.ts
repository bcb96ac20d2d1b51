// Copies the receipts of idempotency keys into another file. Those that batches change meanwhile are copied again.

import type { LogEnvironment } from "../environment.js";
import { KeyChanges } from "../key-changes.js";
import type { StoredItem } from "../write-set.js";

const SLICE_ITEMS = 64;
/** Appended to a key to get the smallest key after it. */
const AFTER = Buffer.from([0]);

export class KeyCopy {
  #next: Buffer = AFTER;
  #missed = new KeyChanges();

  constructor(private readonly from: LogEnvironment) {}

  /** Must be called when a batch with changes is on disk. */
  written({ cleared, pages }: KeyChanges): void {
    for (const groupId of cleared) this.#missed.clear(groupId);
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
    const items: StoredItem[] = [...keys.getRange({ start: this.#next, limit: SLICE_ITEMS })];
    for (const { key, value } of items) changes.set(key, value);
    const last = items.at(-1);
    if (last !== undefined) this.#next = Buffer.concat([last.key, AFTER]);
    await to.fillKeys(changes);
    return items.length === SLICE_ITEMS;
  }
}
