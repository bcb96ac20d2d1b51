// The receipts of a group: a table of keys for each retention, and one of results, which are dropped earlier.

import type { Work } from "../../../util/work.js";
import type { ReceiptStore } from "../ports/receipts.js";
import { KeyIndex } from "./key-index.js";
import {
  CALL_KEY_RETENTION_MS,
  KEY_RETENTION_MS,
  MAX_KEPT_RESULT_BYTES,
  MAX_KEPT_RESULTS,
} from "./key-rules.js";
import type { Page } from "./page.js";
import { PageTable } from "./page-table.js";
import { isSameKey, isSameRequest, LONG_RETENTION, retentionOf, SHORT_RETENTION, TAG_BYTES } from "./tag.js";

const RESULTS = 3;
/** It follows the tag in the receipt of an entry that was skipped. */
const SKIPPED = Buffer.from([1]);

export interface Receipt {
  readonly index: number;
  /** Whether the key was used with the same fingerprint. */
  readonly isSameRequest: boolean;
  readonly isSkipped: boolean;
}

interface Retained {
  readonly table: PageTable;
  readonly retentionMs: number;
  /** Results are found by their log index, and need none. */
  readonly keys?: KeyIndex;
}

export class ReceiptTables {
  readonly results: PageTable;
  readonly #all: ReadonlyMap<number, Retained>;

  constructor(store: ReceiptStore) {
    this.results = new PageTable(store, RESULTS);
    const all: readonly Retained[] = [
      { table: new PageTable(store, LONG_RETENTION), retentionMs: KEY_RETENTION_MS, keys: new KeyIndex() },
      {
        table: new PageTable(store, SHORT_RETENTION),
        retentionMs: CALL_KEY_RETENTION_MS,
        keys: new KeyIndex(),
      },
      { table: this.results, retentionMs: KEY_RETENTION_MS },
    ];
    this.#all = new Map(all.map((each) => [each.table.id, each]));
  }

  get keyCount(): number {
    return this.#tableOf(LONG_RETENTION).table.count + this.#tableOf(SHORT_RETENTION).table.count;
  }

  get hasUnwrittenPages(): boolean {
    return this.#all.values().some(({ table }) => table.hasUnwrittenPages);
  }

  /** When the next page expires, or infinity. */
  get nextExpiryMs(): number {
    return Math.min(...this.#all.values().map(({ table, retentionMs }) => table.oldestMs + retentionMs));
  }

  /** A key can have two receipts, if it was used again after it had expired on the leader. The later one counts. */
  find(tag: Uint8Array): Receipt | undefined {
    const { table, keys } = this.#tableOf(retentionOf(tag));
    for (const index of keys?.candidates(tag) ?? []) {
      const stored = table.get(index);
      if (stored !== undefined && isSameKey(stored, tag))
        return { index, isSameRequest: isSameRequest(stored, tag), isSkipped: stored.length > TAG_BYTES };
    }
    return undefined;
  }

  /** Returns the size of the largest page that it has added to. */
  add(index: number, tag: Uint8Array, result: Uint8Array | "skipped" | undefined): number {
    const { table, keys } = this.#tableOf(retentionOf(tag));
    table.add(index, result === "skipped" ? Buffer.concat([tag, SKIPPED]) : tag);
    keys?.add(tag, index, table.droppedThrough);
    if (result !== "skipped" && result !== undefined) this.results.add(index, result);
    return Math.max(table.openBytes, this.results.openBytes);
  }

  /** Completes the open pages of all tables together, so that the stored receipts have no hole. */
  seal(timeMs: number): void {
    for (const { table } of this.#all.values()) table.seal(timeMs);
    const { results } = this;
    while (results.countWithoutOldest >= MAX_KEPT_RESULTS || results.valueBytes > MAX_KEPT_RESULT_BYTES)
      results.dropOldest();
  }

  /** Drops at most `limit` expired pages of each table. */
  expire(nowMs: number, limit: number): void {
    for (const { table, retentionMs, keys } of this.#all.values()) {
      for (let left = limit; left > 0 && table.oldestMs + retentionMs <= nowMs; left -= 1) table.dropOldest();
      if (table.count === 0) keys?.clear();
    }
  }

  /** Lists the complete pages that may have values up to this index. Pages may be added and dropped meanwhile. */
  *pages(upTo: number): Generator<readonly [table: number, page: Page]> {
    for (const { table } of this.#all.values()) {
      for (let page = table.seek(0); page !== undefined; page = table.seek(page.last + 1)) {
        yield [table.id, page];
        if (page.last >= upTo) break;
      }
    }
  }

  /** Reads the stored pages. Returns the highest index and the latest time in them. */
  *load(): Work<{ readonly last: number; readonly timeMs: number }> {
    const newest = { last: 0, timeMs: 0 };
    for (const [id, page] of this.pages(Number.POSITIVE_INFINITY)) {
      this.#tableOf(id).table.countIn(page);
      this.#addKeys(id, page);
      newest.last = Math.max(newest.last, page.last);
      newest.timeMs = Math.max(newest.timeMs, page.timeMs);
      yield;
    }
    return newest;
  }

  /** Stores a page from a snapshot. */
  put(id: number, page: Page): void {
    this.#tableOf(id).table.put(page);
    this.#addKeys(id, page);
  }

  #addKeys(id: number, page: Page): void {
    const { keys } = this.#tableOf(id);
    if (keys !== undefined) for (const [index, tag] of page.values()) keys.add(tag, index, 0);
  }

  #tableOf(id: number): Retained {
    const retained = this.#all.get(id);
    if (retained === undefined)
      throw new RangeError(`there is no table ${id} of receipts: upgrade this node`);
    return retained;
  }
}
