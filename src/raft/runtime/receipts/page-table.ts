// A queue of values on disk, in the order of their log indexes. They are stored and deleted a page at a time, so a write costs the
// same however many there are. A page is stored at the position of its last index.

import type { ReceiptStore } from "../ports/receipts.js";
import { Page, PageBuilder } from "./page.js";

type PageSummary = Pick<Page, "timeMs" | "last" | "count" | "valueBytes">;

export class PageTable {
  #open = new PageBuilder();
  /** The complete pages that the store does not show yet, oldest first. */
  #unwritten: Page[] = [];
  #oldest: PageSummary | undefined;
  #droppedThrough = 0;
  #count = 0;
  #valueBytes = 0;

  constructor(
    private readonly store: ReceiptStore,
    readonly id: number,
  ) {}

  get count(): number {
    return this.#count + this.#open.count;
  }

  get countWithoutOldest(): number {
    return this.count - (this.#oldest?.count ?? 0);
  }

  /** The size of the values in complete pages. */
  get valueBytes(): number {
    return this.#valueBytes;
  }

  get openBytes(): number {
    return this.#open.length;
  }

  get hasUnwrittenPages(): boolean {
    return this.#unwritten.length > 0;
  }

  get droppedThrough(): number {
    return this.#droppedThrough;
  }

  /** The time of the oldest complete page, or infinity if there is none. */
  get oldestMs(): number {
    return this.#oldest?.timeMs ?? Number.POSITIVE_INFINITY;
  }

  add(index: number, value: Uint8Array): void {
    this.#open.add(index, value);
  }

  get(index: number): Buffer | undefined {
    if (index <= this.#droppedThrough) return undefined;
    return (this.seek(index) ?? this.#open.toPage(0))?.get(index);
  }

  /** Returns the first complete page that ends at or after this index. */
  seek(index: number): Page | undefined {
    const from = Math.max(index, this.#droppedThrough + 1);
    const stored = this.store.seek(this.id, from);
    return stored === undefined ? this.#unwritten.find(({ last }) => last >= from) : new Page(stored);
  }

  /** Completes the open page, and passes it to the store. */
  seal(timeMs: number): void {
    const page = this.#open.toPage(timeMs);
    if (page === undefined) return;
    this.#open = new PageBuilder();
    this.put(page);
  }

  put(page: Page): void {
    this.countIn(page);
    this.#unwritten.push(page);
    void this.store.put(this.id, page.last, page.bytes).then(() => this.#forget(page.last));
  }

  /** Counts a page that follows all others. */
  countIn(page: Page): void {
    this.#oldest ??= summaryOf(page);
    this.#count += page.count;
    this.#valueBytes += page.valueBytes;
  }

  dropOldest(): void {
    if (this.#oldest === undefined) return;
    const { last, count, valueBytes } = this.#oldest;
    this.store.discard(this.id, last);
    this.#forget(last);
    this.#droppedThrough = last;
    this.#count -= count;
    this.#valueBytes -= valueBytes;
    const next = this.seek(last + 1);
    this.#oldest = next && summaryOf(next);
  }

  #forget(last: number): void {
    while (this.#unwritten[0] !== undefined && this.#unwritten[0].last <= last) this.#unwritten.shift();
  }
}

function summaryOf({ timeMs, last, count, valueBytes }: Page): PageSummary {
  return { timeMs, last, count, valueBytes };
}
