// Keeps the pages of tables that are read again and again, verified and parsed. All groups of a process share one cache.
//
// A page is never updated. Its name contains a version of its table, and each flush that changes the table ends that version.
// The pages of ended versions can no longer be found, and give way to newer ones.

import type { Bounds } from "../../util/rows.js";
import { RecordKind, type StateRecord } from "../records.js";
import { stepsToEncode } from "../tables/row-cost.js";
import { type RowRecord, RowTemplate } from "../tables/row-template.js";
import type { RecordSource } from "./record-store.js";

const MAX_BYTES = 4 * 1024 * 1024;
/** One page may fill this share of the cache. */
const MAX_PAGE_SHARE = 1 / 4;
/** Estimates of the memory of a page and of a row, without their contents. */
const PAGE_BYTES = 256;
const ROW_BYTES = 256;
/** The steps of a row count its members and objects, so they also estimate the memory of those. */
const BYTES_PER_STEP = 16;
/**
 * A page is kept if it is missed again before the other missed pages would fill this share of the cache. A repeated scan that does
 * not fit therefore displaces nothing.
 */
const RECENT_SHARE = 1 / 2;

interface Page {
  readonly records: readonly RowRecord[];
  readonly bytes: number;
}

export class PageCache {
  static readonly SHARED: PageCache = new PageCache(MAX_BYTES);

  /** Oldest first. */
  readonly #pages = new Map<string, Page>();
  readonly #recentMisses = new Set<string>();
  #bytes = 0;
  #missedBytes = 0;
  #lastVersion = 0;

  constructor(private readonly maxBytes: number) {}

  newVersion(): number {
    this.#lastVersion += 1;
    return this.#lastVersion;
  }

  /** @param read is called if the cache lacks the page */
  get(name: string, read: () => readonly StateRecord[]): readonly RowRecord[] {
    const page = this.#pages.get(name);
    if (page !== undefined) return page.records;
    const records = read();
    if (this.#recentMisses.delete(name)) return this.#keep(name, records);
    this.#noteMiss(name, records);
    return records;
  }

  #noteMiss(name: string, records: readonly StateRecord[]): void {
    this.#recentMisses.add(name);
    // Most pages are never kept, so the first row stands for the others.
    const [first] = records;
    this.#missedBytes +=
      PAGE_BYTES + name.length + (first === undefined ? 0 : records.length * bytesOfRow(first));
    if (this.#missedBytes <= this.maxBytes * RECENT_SHARE) return;
    this.#recentMisses.clear();
    this.#missedBytes = 0;
  }

  #keep(name: string, stored: readonly StateRecord[]): readonly RowRecord[] {
    const bytes = stored.reduce((sum, record) => sum + bytesOfRow(record), PAGE_BYTES + name.length);
    if (bytes > this.maxBytes * MAX_PAGE_SHARE) return stored;
    const records = stored.map((record) => Object.assign(record, { template: new RowTemplate(record) }));
    this.#pages.set(name, { records, bytes });
    this.#bytes += bytes;
    for (const [oldest, page] of this.#pages) {
      if (this.#bytes <= this.maxBytes) break;
      this.#pages.delete(oldest);
      this.#bytes -= page.bytes;
    }
    return records;
  }
}

/** Reads the pages of one store through the cache. */
export class CachedPages {
  /** The current versions of the tables that have been read, by the prefix of their keys. */
  readonly #versions = new Map<string, number>();

  constructor(private readonly cache: PageCache) {}

  /** See `RecordStore.scan`. */
  scan(store: RecordSource, bounds: Bounds, limit: number): readonly RowRecord[] {
    const { start, end, reverse = false } = bounds;
    const table = tableOf(start);
    if (table === "" || end?.startsWith(table) !== true) return store.scan(bounds, limit);
    const version = this.#versions.get(table) ?? this.cache.newVersion();
    this.#versions.set(table, version);
    const name = `${version} ${limit} ${reverse} ${start.length} ${start}${end}`;
    return this.cache.get(name, () => store.scan(bounds, limit));
  }

  /** Call it when the store has the changes, and before the buffers stop hiding their keys. */
  written(changes: Iterable<{ readonly key: string }>): void {
    if (this.#versions.size === 0) return;
    for (const { key } of changes) this.#versions.delete(tableOf(key));
  }

  replaced(): void {
    this.#versions.clear();
  }
}

/** Returns the prefix of the table that a key belongs to, or the empty string. */
function tableOf(key: string): string {
  return key[0] === RecordKind.table ? key.slice(0, key.indexOf("\0") + 1) : "";
}

/** Keys and values are kept twice, as text and parsed. A character can take two bytes. */
function bytesOfRow([key, text]: StateRecord): number {
  return ROW_BYTES + 4 * (key.length + text.length) + BYTES_PER_STEP * stepsToEncode(text);
}
