// A queue of values on disk, in the order of their log indexes. They are stored and deleted a page at a time, so a write costs the
// same however many there are. A page is stored at the position of its last index.
//
// The newest page is written again with the next values until it is full, so pages are full however rarely values come. A power cut
// may bring back the version that it has replaced, so a reader takes from each page only what follows the one before.

import type { Work } from "../../../util/work.js";
import { invariant } from "../../core/errors.js";
import type { ReceiptStore } from "../ports/receipts.js";
import { Page, PageBuilder } from "./page.js";

/** A page expires with its last value. So it takes only values of one period, by which the others outlast their retention at most. */
const PERIODS_PER_RETENTION = 24;
const SCAN_BYTES = 16 * 1024;
/** A deletion costs a batch of the log about as much as writing this many bytes. */
const DELETION_WEIGHT = 1024;

type PageSummary = Pick<Page, "timeMs" | "last" | "count" | "valueBytes" | "fileBytes"> & {
  readonly length: number;
};

interface UnwrittenPage {
  readonly page: Page;
  readonly weight: number;
}

export class PageTable {
  /** The values that were added since the last `seal`. */
  #open = new PageBuilder();
  /** The pages that the store does not show yet, oldest first. It may still show those that they replace. */
  #unwritten: UnwrittenPage[] = [];
  #unwrittenWeight = 0;
  #oldest: PageSummary | undefined;
  #newest: PageSummary | undefined;
  #droppedThrough = 0;
  #count = 0;
  #valueBytes = 0;
  #fileBytes = 0;

  constructor(
    private readonly store: ReceiptStore,
    readonly id: number,
    readonly retentionMs: number,
  ) {}

  get count(): number {
    return this.#count + this.#open.count;
  }

  get countWithoutOldest(): number {
    return this.#oldest === undefined ? 0 : this.count - this.#oldest.count;
  }

  /** The size of the values in pages. */
  get valueBytes(): number {
    return this.#valueBytes;
  }

  get fileBytes(): number {
    return this.#fileBytes;
  }

  get openBytes(): number {
    return this.#open.length;
  }

  /** The cost of the changes that wait for a write, in bytes. */
  get unwrittenWeight(): number {
    return this.#unwrittenWeight;
  }

  get droppedThrough(): number {
    return this.#droppedThrough;
  }

  /** The index of the last value that was added, or 0. */
  get last(): number {
    return Math.max(this.#open.last, this.#newest?.last ?? this.#droppedThrough);
  }

  /** The time of the oldest page, or infinity if there is none. */
  get oldestMs(): number {
    return this.#oldest?.timeMs ?? Number.POSITIVE_INFINITY;
  }

  add(index: number, value: Uint8Array): void {
    this.#open.add(index, value);
  }

  /** Adds the values of a page from a snapshot, which keep its time. `sealImported` must follow the last one. */
  import(page: Page): void {
    if (!this.#isSamePeriod(this.#open.timeMs, page.timeMs) || !this.#open.hasRoomFor(page))
      this.sealImported();
    this.#open.addPage(page);
  }

  sealImported(): void {
    const { timeMs } = this.#open;
    this.seal(timeMs, this.readTail(timeMs));
  }

  get(index: number): Buffer | undefined {
    if (index <= this.#droppedThrough) return undefined;
    return (this.#seek(index) ?? this.#open.toPage(0))?.get(index);
  }

  /** Lists the values in pages up to this index, each once. Pages may be added, replaced and dropped meanwhile. */
  *pages(upTo: number): Generator<Page> {
    for (let after = 0; after < upTo;) {
      const page = this.#seek(after + 1)?.between(after, upTo);
      if (page === undefined) return;
      after = page.last;
      yield page;
    }
  }

  /** Returns the newest page, if a `seal` at this time can fill it up. */
  readTail(timeMs: number): Page | undefined {
    const newest = this.#newest;
    if (newest === undefined || !this.#isSamePeriod(newest.timeMs, timeMs)) return undefined;
    if (this.#open.toPage(timeMs)?.beginsToFit(newest.length) !== true) return undefined;
    const tail = this.#seek(newest.last);
    invariant(tail?.last === newest.last, () => `the page of receipts at index ${newest.last} is missing`);
    return tail;
  }

  /** Passes the open values to the store. It reads nothing. @param tail from `readTail` */
  seal(timeMs: number, tail?: Page): void {
    const added = this.#open.toPage(timeMs);
    if (added === undefined) return;
    this.#open = new PageBuilder();
    if (tail !== undefined) this.#withdraw(tail);
    for (const page of (tail?.followedBy(added) ?? added).split()) this.#put(page);
  }

  /** Counts the stored pages, and passes each to `found`. Neighbours that fit into one page are merged. */
  *load(found: (page: Page) => void): Work<void> {
    let run: Page[] = [];
    let merged = new PageBuilder();
    let isChanged = false;
    const endRun = (): void => {
      const page = merged.toPage();
      if (page === undefined) return;
      for (const { last } of run.slice(0, -1)) this.store.discard(this.id, last);
      if (isChanged) this.#put(page, run.length - 1);
      else this.#countIn(page);
      found(page);
      run = [];
      merged = new PageBuilder();
    };
    for (let after = 0; ; yield) {
      const slice = this.store.scan(this.id, after + 1, SCAN_BYTES);
      if (slice.length === 0) return endRun();
      for (const bytes of slice) {
        const stored = new Page(bytes);
        const page = stored.between(after);
        invariant(page !== undefined, () => `the page of receipts after index ${after} is out of order`);
        if (!this.#isSamePeriod(merged.timeMs, page.timeMs) || !merged.hasRoomFor(page)) endRun();
        isChanged = run.push(page) > 1 || page !== stored;
        merged.addPage(page);
        after = page.last;
      }
    }
  }

  dropOldest(): void {
    const oldest = this.#oldest;
    invariant(oldest !== undefined, () => `table ${this.id} of the receipts has no page to drop`);
    const next = this.#seek(oldest.last + 1);
    this.store.discard(this.id, oldest.last);
    this.#forget(oldest.last);
    this.#droppedThrough = oldest.last;
    this.#countOut(oldest);
    this.#oldest = next && summaryOf(next);
    if (next === undefined) this.#newest = undefined;
  }

  /** Returns the first page that ends at or after this index. */
  #seek(index: number): Page | undefined {
    const from = Math.max(index, this.#droppedThrough + 1);
    const unwritten = this.#unwritten.find(({ page }) => page.last >= from)?.page;
    if (unwritten !== undefined && unwritten.first <= from) return unwritten;
    const bytes = this.store.seek(this.id, from);
    const stored = bytes && new Page(bytes);
    const isReplaced = stored !== undefined && unwritten !== undefined && stored.last >= unwritten.first;
    return stored === undefined || isReplaced ? unwritten : stored;
  }

  #isSamePeriod(oneMs: number, otherMs: number): boolean {
    const periodMs = this.retentionMs / PERIODS_PER_RETENTION;
    return Math.floor(oneMs / periodMs) === Math.floor(otherMs / periodMs);
  }

  /** Deletes the newest page, whose values are about to be put again. */
  #withdraw(tail: Page): void {
    this.store.discard(this.id, tail.last);
    this.#countOut(tail);
    if (this.#oldest?.last === tail.last) this.#oldest = undefined;
    const latest = this.#unwritten.at(-1);
    if (latest?.page !== tail) return;
    this.#unwritten.pop();
    this.#unwrittenWeight -= latest.weight;
  }

  #put(page: Page, deletions = 0): void {
    this.#countIn(page);
    const { last, bytes } = page;
    const weight = bytes.length + deletions * DELETION_WEIGHT;
    this.#unwritten.push({ page, weight });
    this.#unwrittenWeight += weight;
    void this.store.put(this.id, last, bytes).then(() => this.#forget(last));
  }

  /** Counts a page that follows all others. */
  #countIn(page: Page): void {
    this.#newest = summaryOf(page);
    this.#oldest ??= this.#newest;
    this.#count += page.count;
    this.#valueBytes += page.valueBytes;
    this.#fileBytes += page.fileBytes;
  }

  #countOut({ count, valueBytes, fileBytes }: Page | PageSummary): void {
    this.#count -= count;
    this.#valueBytes -= valueBytes;
    this.#fileBytes -= fileBytes;
  }

  #forget(last: number): void {
    while (this.#unwritten[0] !== undefined && this.#unwritten[0].page.last <= last) {
      this.#unwrittenWeight -= this.#unwritten[0].weight;
      this.#unwritten.shift();
    }
  }
}

function summaryOf({ timeMs, last, count, valueBytes, fileBytes, bytes }: Page): PageSummary {
  return { timeMs, last, count, valueBytes, fileBytes, length: bytes.length };
}
