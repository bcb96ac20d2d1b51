// The receipts of a group: a table of keys for each retention, and one of results, which are dropped earlier.

import type { Work } from "../../../util/work.js";
import type { ReceiptStore } from "../ports/receipts.js";
import {
  CALL_KEY_RETENTION_MS,
  KEY_RETENTION_MS,
  MAX_KEPT_RESULT_BYTES,
  MAX_KEPT_RESULTS,
} from "./key-rules.js";
import type { Page } from "./page.js";
import { PageTable } from "./page-table.js";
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
/** Each shard is an open-addressing table that grows by itself, so that no step holds the event loop for long. */
const SHARDS = 256;
/** A slot has the hash, and the low and high half of the index, which is 0 if the slot is empty. */
const SLOT_WORDS = 3;
const MIN_SLOTS = 8;
const MAX_LOAD = 0.75;
const WORD = 2 ** 32;
const NONE: readonly number[] = [];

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
  }

  /** Drops the oldest results beyond their limits. */
  limitResults(): void {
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

/**
 * Finds the log index of a key's receipt. On disk, an index by hash would dirty a random page for each key. So this one is in memory,
 * outside the heap, and is built again at each start. It holds only a part of each hash, and a match must be checked on disk.
 */
class KeyIndex {
  readonly #shards = new Map<number, Shard>();

  /** @param expiredThrough the receipts up to this index are gone, so their slots can be used again */
  add(tag: Uint8Array, index: number, expiredThrough: number): void {
    const id = keyWord(tag, 1) % SHARDS;
    let shard = this.#shards.get(id);
    if (shard === undefined || shard.isFull) {
      shard = shard?.rebuilt(expiredThrough) ?? new Shard(MIN_SLOTS);
      this.#shards.set(id, shard);
    }
    shard.add(keyWord(tag, 0), index);
  }

  /** Returns the indexes at which the key may have a receipt, the latest first. */
  candidates(tag: Uint8Array): readonly number[] {
    return this.#shards.get(keyWord(tag, 1) % SHARDS)?.find(keyWord(tag, 0)) ?? NONE;
  }

  clear(): void {
    this.#shards.clear();
  }
}

class Shard {
  readonly #words: Uint32Array;
  #used = 0;

  constructor(private readonly slots: number) {
    this.#words = new Uint32Array(slots * SLOT_WORDS);
  }

  get isFull(): boolean {
    return this.#used >= this.slots * MAX_LOAD;
  }

  add(hash: number, index: number): void {
    let slot = this.#homeOf(hash);
    while (this.#indexAt(slot) !== 0) slot = (slot + 1) % this.slots;
    this.#words[slot * SLOT_WORDS] = hash;
    this.#words[slot * SLOT_WORDS + 1] = index % WORD;
    this.#words[slot * SLOT_WORDS + 2] = Math.floor(index / WORD);
    this.#used += 1;
  }

  find(hash: number): readonly number[] {
    let found = NONE;
    for (let slot = this.#homeOf(hash); this.#indexAt(slot) !== 0; slot = (slot + 1) % this.slots) {
      if (this.#words[slot * SLOT_WORDS] === hash)
        found = [...found, this.#indexAt(slot)].sort((one, other) => other - one);
    }
    return found;
  }

  /** Returns a copy without the expired slots, which is half full. */
  rebuilt(expiredThrough: number): Shard {
    let live = 0;
    for (let slot = 0; slot < this.slots; slot += 1) if (this.#indexAt(slot) > expiredThrough) live += 1;
    const shard = new Shard(MIN_SLOTS + 2 * live);
    for (let slot = 0; slot < this.slots; slot += 1) {
      const index = this.#indexAt(slot);
      if (index > expiredThrough) shard.add(this.#words[slot * SLOT_WORDS] ?? 0, index);
    }
    return shard;
  }

  /** Slots are in the order of their hashes, so a rebuild writes its memory in sequence. */
  #homeOf(hash: number): number {
    return Math.floor((hash / WORD) * this.slots);
  }

  #indexAt(slot: number): number {
    const at = slot * SLOT_WORDS;
    return (this.#words[at + 1] ?? 0) + (this.#words[at + 2] ?? 0) * WORD;
  }
}
