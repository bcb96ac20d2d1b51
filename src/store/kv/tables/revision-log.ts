// All changes since the oldest revision that is kept, in order.

import { BufferedTable } from "./buffered-table.js";
import {
  type Change,
  type ChangePage,
  changeBytes,
  hasCapacity,
  isBefore,
  type LogPosition,
  PAGE_CODEC,
  pageOf,
  positionAfter,
  positionKey,
} from "./change-pages.js";
import type { TableFile } from "./rows.js";

/** Readers of the history tend to stay in a few places. */
const CACHED_PAGES = 16;

export class RevisionLog {
  readonly table: BufferedTable<ChangePage>;
  /** The page that changes are appended to. It joins the table when it is sealed. */
  #open: { readonly key: string; readonly page: ChangePage } | undefined;
  #end: LogPosition = { revision: 0n, position: 0 };
  #bytes = 0;
  #cache: ChangePage[] = [];

  constructor(file: (() => TableFile) | undefined) {
    this.table = new BufferedTable(PAGE_CODEC, file);
  }

  /** The total size of all pages. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Approximate memory of the changes that the next batch would have. */
  get waitingBytes(): number {
    return this.table.isPersistent ? this.table.waitingBytes + (this.#open?.page.bytes ?? 0) : 0;
  }

  /** The position after the last change. */
  get end(): LogPosition {
    return this.#end;
  }

  load(revision: bigint, bytes: number): void {
    this.table.clear();
    this.#open = undefined;
    this.#end = { revision, position: Number.MAX_SAFE_INTEGER };
    this.#bytes = bytes;
    this.#cache = [];
  }

  append(revision: bigint, key: string, previous: Change["previous"]): Change {
    const position = revision === this.#end.revision ? this.#end.position : 0;
    const change = { revision, position, key, previous };
    const bytes = changeBytes(change);
    if (this.#open === undefined || !hasCapacity(this.#open.page, bytes)) {
      this.seal();
      this.#open = { key: positionKey(change), page: { changes: [], bytes: 0 } };
    }
    const { page } = this.#open;
    page.changes.push(change);
    page.bytes += bytes;
    this.#bytes += bytes;
    this.#end = positionAfter(change);
    return change;
  }

  /** The next change begins a new page, so that the present ones can be written. */
  seal(): void {
    if (this.#open !== undefined) this.table.set(this.#open.key, this.#open.page);
    this.#open = undefined;
  }

  /** The page with the first change at or after `from`. */
  pageFrom(from: LogPosition): ChangePage | undefined {
    if (!isBefore(from, this.#end)) return undefined;
    if (this.#open !== undefined && contains(this.#open.page, from)) return this.#open.page;
    const cached = this.#cache.find((page) => contains(page, from));
    if (cached !== undefined) return cached;
    const key = positionKey(from);
    const before = this.table.first({ start: "", end: `${key}\0`, reverse: true })?.value;
    const page = before !== undefined && contains(before, from) ? before : this.pageAfter(key);
    // A page with one change may be of any size.
    if (page !== undefined && page.changes.length > 1)
      this.#cache = [page, ...this.#cache.slice(0, CACHED_PAGES - 1)];
    return page;
  }

  /** The first page whose key is not below `key`. */
  pageAfter(key: string): ChangePage | undefined {
    const open = this.#open !== undefined && this.#open.key >= key ? this.#open.page : undefined;
    return this.table.first({ start: key, end: undefined })?.value ?? open;
  }

  /** Replaces a page by some of its changes, or by none. */
  rewrite(page: ChangePage, kept: readonly Change[]): void {
    if (page === this.#open?.page) this.#open = undefined;
    this.#cache = [];
    const first = page.changes[0];
    const firstKept = kept[0];
    if (first !== undefined) this.table.set(positionKey(first), undefined);
    const rewritten = pageOf(kept);
    if (firstKept !== undefined) this.table.set(positionKey(firstKept), rewritten);
    this.#bytes += rewritten.bytes - page.bytes;
  }
}

function contains({ changes }: ChangePage, position: LogPosition): boolean {
  const first = changes[0];
  const last = changes.at(-1);
  return first !== undefined && last !== undefined && !isBefore(position, first) && !isBefore(last, position);
}
