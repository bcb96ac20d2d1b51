// Keeps a receipt for each keyed entry that this node has applied, until its retention ends. Receipts are facts of the committed
// log, so they are written behind it, with its later writes. They must be durable only when the log gives up their entries.
//
// Their age is the time for which this node has run. So no wall clock can expire a key, and downtime only lengthens the retention.

import { type Entry, EntryType } from "../../../gen/eraftpb_pb.js";
import type { Cancel, Clock } from "../../../util/clock.js";
import type { Work } from "../../../util/work.js";
import { StorageError } from "../../core/errors.js";
import type { LogIndex } from "../../core/types.js";
import type { KnownResult, ReceiptStore } from "../ports/receipts.js";
import type { SnapshotSink } from "../ports/snapshot-store.js";
import { CALL_KEY_RETENTION_MS } from "./key-rules.js";
import { Page } from "./page.js";
import { BodyReader, writeSection } from "./receipt-section.js";
import { type Receipt, ReceiptTables } from "./receipt-tables.js";
import { isTag, withoutStamp } from "./tag.js";

/** The table of the head: the time and `through`. It exists once a keyed entry has reached the log, and not during an import. */
const HEAD = 0;
const HEAD_BYTES = 16;
/** With one more key, a page still fits into four pages of LMDB. */
const FULL_PAGE_BYTES = 16_000;
/** A write of the log takes a page along before it is full, but not more often than this. */
const MIN_PAGE_MS = 25;
/** A receipt waits this long for a write of its group, and as long again for one of any group, before it gets its own. */
const WRITE_DELAY_MS = 250;
const MAX_UNFLUSHED_BYTES = 4 * 1024 * 1024;
/** With few writes, each receipt has its own page. A batch of too many pages would block the event loop, however small they are. */
const MIN_PAGE_WEIGHT = 2 * 1024;
const EXPIRED_PAGES_PER_STEP = 512;
const MIN_EXPIRY_DELAY_MS = 1_000;

export class Receipts {
  /** Fails the node. Undefined while it does not run, when no timer may be pending. */
  #fail: ((error: unknown) => void) | undefined;
  #tables: ReceiptTables | undefined;
  #through = 0;
  /** The time of `clock` at which the receipts' own clock was 0. */
  #epochMs: number;
  #sealedMs = Number.NEGATIVE_INFINITY;
  /** Whether the group has written its log since the timer for writes last fired. */
  #hasAppended = false;
  #isImporting = false;
  #unflushedBytes = 0;
  #cancelWrite: Cancel | undefined;
  #cancelExpiry: Cancel | undefined;

  constructor(
    private readonly store: ReceiptStore,
    private readonly clock: Clock,
  ) {
    this.#epochMs = clock.nowMs();
  }

  /** Whether this node has ever seen a keyed entry of its group. Until then, it stores nothing and has no timer. */
  get hasKeys(): boolean {
    return this.#tables !== undefined;
  }

  /** No keyed entry up to this index needs a receipt any more. */
  get through(): LogIndex {
    return BigInt(this.#through);
  }

  get count(): number {
    return this.#tables?.keyCount ?? 0;
  }

  get resultCount(): number {
    return this.#tables?.results.count ?? 0;
  }

  /** Reads the stored receipts. Returns false if an import has left only a part of them, which is then ignored. */
  *load(): Work<boolean> {
    const head = this.store.seek(HEAD, 0);
    const tables = new ReceiptTables(this.store);
    if (head === undefined) return tables.pages(0).next().done === true;
    const { last, timeMs } = yield* tables.load();
    this.#tables = tables;
    this.#epochMs = this.clock.nowMs() - Math.max(timeMs, head.readDoubleBE(0));
    this.#through = Math.max(last, head.readDoubleBE(8));
    return true;
  }

  /** Starts the timers, which `halt` must end. */
  begin(fail: (error: unknown) => void): void {
    this.#fail = fail;
    this.seal();
  }

  find(tag: Uint8Array): Receipt | undefined {
    return this.#tables?.find(tag);
  }

  resultAt(index: LogIndex): KnownResult {
    if (this.#isImporting || index > this.#through) return "pending";
    const result = this.#tables?.results.get(Number(index));
    return result === undefined ? "none" : Buffer.from(result);
  }

  /** Must be called before entries are written to the log. The head tells a start that it must search the log for keys. */
  appending(entries: readonly Entry[]): void {
    if (this.#tables === undefined && entries.some(isKeyed)) this.#createTables();
    if (this.#cancelWrite === undefined || entries.length === 0) return;
    this.#hasAppended = true;
    if (this.#nowMs - this.#sealedMs >= MIN_PAGE_MS) this.seal();
  }

  /** Must be called for each keyed entry, in order. A replay repeats some. @param result undefined if it is not known */
  applied({ index, context, data }: Entry, result: Uint8Array | undefined): void {
    const at = Number(index);
    if (at <= this.#through) return;
    const tables = this.#tables ?? this.#createTables();
    this.#through = at;
    const pageBytes = tables.add(at, withoutStamp(context), data.length === 0 ? "skipped" : result);
    if (pageBytes >= FULL_PAGE_BYTES) this.#sealFull(pageBytes);
    this.#cancelWrite ??= this.#after(WRITE_DELAY_MS, this.#writeBehind);
  }

  /** Makes all receipts durable with the next write of the log. Must be called before that write removes entries. */
  seal(): void {
    if (this.#isImporting) return;
    this.#sealedMs = this.#nowMs;
    this.#tables?.seal(this.#sealedMs);
    this.#tables?.limitResults();
    this.#scheduleExpiry();
  }

  /** Resolves when all receipts are durable. */
  save(): Promise<void> {
    this.seal();
    return this.#flush();
  }

  /** Writes the receipts up to this index as the beginning of a snapshot. */
  async export(index: LogIndex, sink: SnapshotSink): Promise<void> {
    this.seal();
    const tables = this.#tables;
    const wasImporting = this.#isImporting;
    await writeSection(this.#blocks(Number(index)), sink);
    if (wasImporting || tables !== this.#tables)
      throw new StorageError("compacted", "the leader's snapshot has replaced the receipts; try again");
  }

  /** Replaces all receipts with those of a snapshot, and resolves when they are durable. A body without any changes nothing. */
  async import(index: LogIndex, body: AsyncIterable<Uint8Array>): Promise<void> {
    await using reader = new BodyReader(body);
    if (!(await reader.enterSection())) return;
    this.#isImporting = true;
    const tables = new ReceiptTables(this.store);
    this.#tables = tables;
    this.store.clear();
    await this.#flush();
    for await (const block of reader.blocks()) {
      const page = new Page(block.subarray(1));
      // A backup's body can also be the initial state of a group, whose log begins anew.
      if (page.last > index) continue;
      page.timeMs += this.#nowMs;
      tables.put(block.readUInt8(0), page);
      this.#unflushedBytes += Math.max(block.length, MIN_PAGE_WEIGHT);
      if (this.#unflushedBytes >= MAX_UNFLUSHED_BYTES) await this.#flush();
    }
    this.#through = Number(index);
    this.#putHead();
    await this.#flush();
    this.#isImporting = false;
    this.#scheduleExpiry();
  }

  /** The log writes the last receipts when it is closed. */
  halt(): void {
    this.#fail = undefined;
    this.#cancelWrite?.();
    this.#cancelExpiry?.();
    // The node may have failed because a page is damaged, so nothing is read.
    if (!this.#isImporting) this.#tables?.seal(this.#nowMs);
  }

  get #nowMs(): number {
    return this.clock.nowMs() - this.#epochMs;
  }

  #createTables(): ReceiptTables {
    this.#tables = new ReceiptTables(this.store);
    this.#putHead();
    return this.#tables;
  }

  #putHead(): void {
    const head = Buffer.allocUnsafe(HEAD_BYTES);
    head.writeDoubleBE(this.#nowMs, 0);
    head.writeDoubleBE(this.#through, 8);
    void this.store.put(HEAD, 0, head);
  }

  /** A block is the number of a table and a page, whose time counts from the moment of the snapshot. */
  *#blocks(upTo: number): Generator<Uint8Array> {
    for (const [table, stored] of this.#tables?.pages(upTo) ?? []) {
      const page = stored.copyUpTo(upTo);
      if (page === undefined) continue;
      page.timeMs -= this.#nowMs;
      yield Buffer.concat([Buffer.of(table), page.bytes]);
    }
  }

  /** A node that applies a long backlog may not write its log meanwhile. */
  #sealFull(pageBytes: number): void {
    if (this.#tables?.hasUnwrittenPages === false) this.#unflushedBytes = 0;
    this.seal();
    this.#unflushedBytes += pageBytes;
    if (this.#unflushedBytes >= MAX_UNFLUSHED_BYTES) this.#flushInBackground();
  }

  #flush(): Promise<void> {
    this.#unflushedBytes = 0;
    return this.store.flush();
  }

  #flushInBackground(): void {
    this.#flush().catch((error: unknown) => this.#fail?.(error));
  }

  readonly #writeBehind = (): void => {
    const isLogIdle = !this.#hasAppended && this.#tables?.hasUnwrittenPages === true;
    this.#hasAppended = false;
    this.seal();
    if (isLogIdle) this.#flushInBackground();
    const isDone = isLogIdle || this.#tables?.hasUnwrittenPages !== true;
    this.#cancelWrite = isDone ? undefined : this.#after(WRITE_DELAY_MS, this.#writeBehind);
  };

  #scheduleExpiry(): void {
    const dueMs = this.#tables?.nextExpiryMs ?? Number.POSITIVE_INFINITY;
    if (dueMs === Number.POSITIVE_INFINITY) return;
    // A page with the short retention may be added meanwhile.
    const delayMs = Math.min(dueMs - this.#nowMs, CALL_KEY_RETENTION_MS);
    this.#cancelExpiry ??= this.#after(Math.max(delayMs, MIN_EXPIRY_DELAY_MS), this.#expire);
  }

  readonly #expire = (): void => {
    this.#cancelExpiry = undefined;
    if (this.#isImporting) return;
    // The head must not claim receipts that are still in an open page.
    this.#tables?.seal(this.#nowMs);
    const before = this.count;
    this.#tables?.expire(this.#nowMs, EXPIRED_PAGES_PER_STEP);
    this.#putHead();
    // A log that is full of receipts gets no other write.
    if (this.count < before && this.#cancelWrite === undefined) this.#flushInBackground();
    this.#scheduleExpiry();
  };

  #after(delayMs: number, run: () => void): Cancel | undefined {
    if (this.#fail === undefined) return undefined;
    return this.clock.after(delayMs, () => {
      try {
        run();
      } catch (error) {
        this.#fail?.(error);
      }
    });
  }
}

export function isKeyed({ context, entryType }: Entry): boolean {
  return isTag(withoutStamp(context)) && entryType === EntryType.EntryNormal;
}
