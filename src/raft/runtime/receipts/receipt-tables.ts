// The receipts of a group: a table of keys for each retention, and one of results, which are dropped earlier.

import type { Work } from "../../../util/work.js";
import { invariant } from "../../core/errors.js";
import type { ReceiptStore } from "../ports/receipts.js";
import { KeyIndex } from "./key-index.js";
import {
  CALL_KEY_RETENTION_MS,
  KEY_RETENTION_MS,
  MAX_KEPT_RESULT_BYTES,
  MAX_KEPT_RESULTS,
} from "./key-rules.js";
import { type Page, PageBuilder } from "./page.js";
import { PageTable } from "./page-table.js";
import { SharedResults } from "./shared-results.js";
import {
  isSameKey,
  isSameRequest,
  keyWord,
  LONG_RETENTION,
  retentionOf,
  SHORT_RETENTION,
  TAG_BYTES,
} from "./tag.js";

const RESULTS = 3;
/** It follows the tag in the receipt of an entry that was skipped. */
const SKIPPED = Buffer.from([1]);
/** A result that would take more than this share of the space for results is not kept, because it would displace most others. */
const MAX_RESULT_SHARE = 0.5;

export interface Receipt {
  readonly index: number;
  /** Whether the key was used with the same fingerprint. */
  readonly isSameRequest: boolean;
  readonly isSkipped: boolean;
}

interface Retained {
  readonly table: PageTable;
  /** Results are found by their log index, and need none. */
  readonly keys?: KeyIndex;
}

export class ReceiptTables {
  readonly results: PageTable;
  /** In the order of their ids, which begin at 1. */
  readonly #all: readonly Retained[];
  #shared: SharedResults | undefined;

  constructor(private readonly store: ReceiptStore) {
    this.results = new PageTable(store, RESULTS, KEY_RETENTION_MS);
    this.#all = [
      { table: new PageTable(store, LONG_RETENTION, KEY_RETENTION_MS), keys: new KeyIndex() },
      { table: new PageTable(store, SHORT_RETENTION, CALL_KEY_RETENTION_MS), keys: new KeyIndex() },
      { table: this.results },
    ];
  }

  /** Whether the store has a page of any table. */
  get hasStoredPages(): boolean {
    return this.#all.some(({ table }) => this.store.seek(table.id, 0) !== undefined);
  }

  get keyCount(): number {
    return this.#tableOf(LONG_RETENTION).table.count + this.#tableOf(SHORT_RETENTION).table.count;
  }

  /** See `PageTable.unwrittenWeight`. */
  get unwrittenWeight(): number {
    return this.#all.reduce((sum, { table }) => sum + table.unwrittenWeight, 0);
  }

  /** When `expire` has work again, or infinity. */
  get nextExpiryMs(): number {
    if (this.#all.some(({ table, keys }) => keys?.isTooLargeFor(table.count)))
      return Number.NEGATIVE_INFINITY;
    return Math.min(...this.#all.map(({ table }) => table.oldestMs + table.retentionMs));
  }

  /** A key can have two receipts, if it was used again after it had expired on the leader. The later one counts. */
  find(tag: Uint8Array): Receipt | undefined {
    const { table, keys } = this.#tableFor(tag);
    for (const index of keys.candidates(keyWord(tag, 0))) {
      const stored = table.get(index);
      if (stored !== undefined && isSameKey(stored, tag))
        return { index, isSameRequest: isSameRequest(stored, tag), isSkipped: stored.length > TAG_BYTES };
    }
    return undefined;
  }

  resultAt(index: number): Buffer | undefined {
    if (index <= this.results.droppedThrough) return undefined;
    this.#shared ??= new SharedResults();
    const shared = this.#shared.get(index);
    if (shared !== undefined) return shared;
    const stored = this.results.get(index);
    return stored && this.#shared.copy(index, stored);
  }

  /** Returns the most bytes that wait for `seal` in a table that it has added to. */
  add(index: number, tag: Uint8Array, result: Uint8Array | "skipped" | undefined): number {
    const { table, keys } = this.#tableFor(tag);
    table.add(index, result === "skipped" ? Buffer.concat([tag, SKIPPED]) : tag);
    keys.add(keyWord(tag, 0), index, table.droppedThrough);
    if (result !== "skipped" && this.#keeps(result)) this.results.add(index, result);
    return Math.max(table.openBytes, this.results.openBytes);
  }

  /** Stores the open values of all tables together, so that the stored receipts have no hole, even if a read fails. */
  seal(timeMs: number): void {
    const tails = this.#all.map(({ table }) => table.readTail(timeMs));
    for (const [at, { table }] of this.#all.entries()) table.seal(timeMs, tails[at]);
  }

  /** Like `seal`, but it begins new pages. The next start merges them. */
  sealWithoutReading(timeMs: number): void {
    for (const { table } of this.#all) table.seal(timeMs);
  }

  /** Drops the oldest results beyond the limits of a group. */
  limitResults(): void {
    const { results } = this;
    while (results.countWithoutOldest >= MAX_KEPT_RESULTS || results.valueBytes > MAX_KEPT_RESULT_BYTES)
      results.dropOldest();
  }

  /** Drops at most `limit` expired pages of each table. */
  expire(nowMs: number, limit: number): void {
    for (const { table, keys } of this.#all) {
      for (let left = limit; left > 0 && table.oldestMs + table.retentionMs <= nowMs; left -= 1)
        table.dropOldest();
      keys?.shrink(table.count, table.droppedThrough);
    }
  }

  /** See `PageTable.pages`. */
  *pages(upTo: number): Generator<readonly [table: number, page: Page]> {
    for (const { table } of this.#all) for (const page of table.pages(upTo)) yield [table.id, page];
  }

  /** Lists pages with only this receipt, and does not add it. */
  *pagesOf(
    index: number,
    tag: Uint8Array,
    result: Uint8Array | undefined,
    timeMs: number,
  ): Generator<readonly [table: number, page: Page]> {
    const values = new Map([[this.#tableFor(tag).table.id, tag]]);
    if (this.#keeps(result)) values.set(RESULTS, result);
    for (const [table, value] of values) {
      const builder = new PageBuilder();
      builder.add(index, value);
      const page = builder.toPage(timeMs);
      if (page !== undefined) yield [table, page];
    }
  }

  /** Reads the stored pages. Returns the highest index and the latest time in them. */
  *load(): Work<{ readonly last: number; readonly timeMs: number }> {
    const newest = { last: 0, timeMs: 0 };
    for (const { table, keys } of this.#all) {
      yield* table.load((page) => {
        addKeys(keys, page);
        newest.last = Math.max(newest.last, page.last);
        newest.timeMs = Math.max(newest.timeMs, page.timeMs);
      });
    }
    return newest;
  }

  /** Adds a page from a snapshot. `sealImported` must follow the last one. */
  import(id: number, page: Page): void {
    const { table, keys } = this.#tableOf(id);
    // Version 0.15.0 sends both versions of a page that a power cut has left.
    const added = page.between(table.last);
    if (added === undefined) return;
    table.import(added);
    addKeys(keys, added);
  }

  sealImported(): void {
    for (const { table } of this.#all) table.sealImported();
  }

  #keeps(result: Uint8Array | undefined): result is Uint8Array {
    const maxBytes = MAX_RESULT_SHARE * Math.min(MAX_KEPT_RESULT_BYTES, this.store.budget.maxResultBytes);
    return result !== undefined && result.length <= maxBytes;
  }

  #tableFor(tag: Uint8Array): Required<Retained> {
    const { table, keys } = this.#tableOf(retentionOf(tag));
    invariant(keys !== undefined, () => "the tag of an idempotency key has no valid retention");
    return { table, keys };
  }

  #tableOf(id: number): Retained {
    const retained = this.#all[id - 1];
    if (retained === undefined)
      throw new RangeError(`there is no table ${id} of receipts: upgrade this node`);
    return retained;
  }
}

function addKeys(keys: KeyIndex | undefined, page: Page): void {
  if (keys !== undefined) for (const [index, tag] of page.values()) keys.add(keyWord(tag, 0), index, 0);
}
