// Keeps a receipt for each keyed entry that this node has applied, until its retention ends. Receipts are facts of the committed
// log, so they are written behind it, with its later writes. They must be durable only when the log gives up their entries.
//
// Their age is the time for which this node has run. So no wall clock can expire a key, and downtime only lengthens the retention.

import { type Entry, EntryType } from "../../../gen/eraftpb_pb.js";
import type { Cancel, Clock } from "../../../util/clock.js";
import type { Work } from "../../../util/work.js";
import { StorageError } from "../../core/errors.js";
import type { LogIndex } from "../../core/types.js";
import type { ReceiptHolder } from "../../shared/receipt-budget.js";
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
const MAX_OPEN_BYTES = 16_000;
/** A write of the log takes the latest receipts along, but not more often than this. */
const MIN_SEAL_MS = 25;
/** A receipt waits this long for a write of its group, and as long again for one of any group, before it gets its own. */
const WRITE_DELAY_MS = 250;
/** A larger batch would block the event loop. */
const MAX_UNWRITTEN_WEIGHT = 4 * 1024 * 1024;
const EXPIRED_PAGES_PER_STEP = 1_024;
const MIN_EXPIRY_DELAY_MS = 1_000;

interface UnrecordedCommand {
  readonly entry: Entry;
  /** Undefined if it is not known yet. */
  readonly result: Uint8Array | undefined;
}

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
  #isFlushing = false;
  #cancelWrite: Cancel | undefined;
  #cancelExpiry: Cancel | undefined;
  readonly #holder: ReceiptHolder = {
    usage: () => ({ keys: this.count, resultBytes: this.#tables?.results.fileBytes ?? 0 }),
    oldestResultsMs: () => this.#epochMs + (this.#tables?.results.oldestMs ?? Number.POSITIVE_INFINITY),
    dropOldestResults: () => this.#orFail(() => this.#tables?.results.dropOldest()),
    flush: () => this.store.flush().catch(this.#failed),
  };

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

  /** The keys that the process may still take. */
  get keysLeft(): number {
    return this.store.budget.keysLeft;
  }

  /**
   * Reads the stored receipts, and merges pages that are not full. Returns false if an import has left only a part of them, which is
   * then ignored. Call `pace` between its slices.
   */
  *load(): Work<boolean> {
    const head = this.store.seek(HEAD, 0);
    const tables = new ReceiptTables(this.store);
    if (head === undefined) return !tables.hasStoredPages;
    this.#tables = tables;
    const { last, timeMs } = yield* tables.load();
    this.#epochMs = this.clock.nowMs() - Math.max(timeMs, head.readDoubleBE(0));
    this.#through = Math.max(last, head.readDoubleBE(8));
    return true;
  }

  /** Writes the changes so far, if they fill a batch. */
  async pace(): Promise<void> {
    if (this.#fillsBatch) await this.store.flush();
  }

  /** Starts the timers, which `halt` must end. */
  begin(fail: (error: unknown) => void): void {
    this.#fail = fail;
    this.seal();
    this.store.budget.join(this.#holder);
  }

  find(tag: Uint8Array): Receipt | undefined {
    return this.#tables?.find(tag);
  }

  /** Callers may get the same bytes. */
  resultAt(index: LogIndex): KnownResult {
    if (this.#isImporting || index > this.#through) return "pending";
    return this.#tables?.resultAt(Number(index)) ?? "none";
  }

  /** Must be called before entries are written to the log. The head tells a start that it must search the log for keys. */
  appending(entries: readonly Entry[]): void {
    if (this.#tables === undefined && entries.some(isKeyed)) this.#createTables();
    if (this.#cancelWrite === undefined || entries.length === 0) return;
    this.#hasAppended = true;
    if (this.#nowMs - this.#sealedMs >= MIN_SEAL_MS) this.seal();
  }

  /** Must be called for each keyed entry, in order. A replay repeats some. @param result undefined if it is not known */
  applied({ index, context, data }: Entry, result: Uint8Array | undefined): void {
    const at = Number(index);
    if (at <= this.#through) return;
    const tables = this.#tables ?? this.#createTables();
    this.#through = at;
    const openBytes = tables.add(at, withoutStamp(context), data.length === 0 ? "skipped" : result);
    if (openBytes >= MAX_OPEN_BYTES) this.#sealFull();
    this.#cancelWrite ??= this.#after(WRITE_DELAY_MS, this.#writeBehind);
  }

  /** Makes all receipts durable with the next write of the log. Must be called before that write removes entries. */
  seal(): void {
    if (this.#isImporting) return;
    this.#sealedMs = this.#nowMs;
    this.#tables?.seal(this.#sealedMs);
    this.#limitResults();
    this.#scheduleExpiry();
  }

  /** Resolves when all receipts are durable. */
  save(): Promise<void> {
    this.seal();
    return this.store.flush();
  }

  /**
   * Writes the receipts up to this index as the beginning of a snapshot.
   * @param unrecorded the commands up to this index whose call of `apply` has not ended, in order
   */
  async export(
    index: LogIndex,
    sink: SnapshotSink,
    unrecorded: readonly UnrecordedCommand[] = [],
  ): Promise<void> {
    this.seal();
    const tables = this.#tables;
    const wasImporting = this.#isImporting;
    await writeSection(this.#blocks(Number(index), unrecorded), sink);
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
    this.store.budget.update(this.#holder);
    await this.store.clear();
    for await (const block of reader.blocks()) {
      const page = new Page(block.subarray(1));
      // A backup's body can also be the initial state of a group, whose log begins anew.
      if (page.last > index) continue;
      page.timeMs += this.#nowMs;
      tables.import(block.readUInt8(0), page);
      if (!this.#fillsBatch) continue;
      this.#limitResults();
      await this.store.flush();
    }
    tables.sealImported();
    this.#limitResults();
    this.#through = Number(index);
    this.#putHead();
    await this.store.flush();
    this.#isImporting = false;
    this.#scheduleExpiry();
  }

  /** The log writes the last receipts when it is closed. */
  halt(): void {
    this.#fail = undefined;
    this.#cancelWrite?.();
    this.#cancelExpiry?.();
    this.store.budget.leave(this.#holder);
    // The node may have failed because a page is damaged.
    if (!this.#isImporting) this.#tables?.sealWithoutReading(this.#nowMs);
  }

  get #hasUnwrittenPages(): boolean {
    return this.#tables !== undefined && this.#tables.unwrittenWeight > 0;
  }

  get #fillsBatch(): boolean {
    return this.#tables !== undefined && this.#tables.unwrittenWeight >= MAX_UNWRITTEN_WEIGHT;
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
  *#blocks(upTo: number, unrecorded: readonly UnrecordedCommand[]): Generator<Uint8Array> {
    for (const [table, page] of this.#pages(upTo, unrecorded)) {
      const block = Buffer.concat([Buffer.of(table), page.bytes]);
      new Page(block.subarray(1)).timeMs -= this.#nowMs;
      yield block;
    }
  }

  *#pages(
    upTo: number,
    unrecorded: readonly UnrecordedCommand[],
  ): Generator<readonly [table: number, page: Page]> {
    const tables = this.#tables;
    if (tables === undefined) return;
    yield* tables.pages(upTo);
    for (const { entry, result } of unrecorded) {
      if (isKeyed(entry) && entry.index > this.#through)
        yield* tables.pagesOf(Number(entry.index), withoutStamp(entry.context), result, this.#nowMs);
    }
  }

  /** A node that applies a long backlog may not write its log meanwhile. */
  #sealFull(): void {
    this.seal();
    if (!this.#fillsBatch || this.#isFlushing) return;
    this.#isFlushing = true;
    this.store.flush().then(() => {
      this.#isFlushing = false;
    }, this.#failed);
  }

  #limitResults(): void {
    this.#tables?.limitResults();
    this.store.budget.update(this.#holder);
  }

  #flushInBackground(): void {
    this.store.flush().catch(this.#failed);
  }

  readonly #writeBehind = (): void => {
    const isLogIdle = !this.#hasAppended && this.#hasUnwrittenPages;
    this.#hasAppended = false;
    this.seal();
    if (isLogIdle) this.#flushInBackground();
    const isDone = isLogIdle || !this.#hasUnwrittenPages;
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
    this.store.budget.update(this.#holder);
    this.#putHead();
    // A log that is full of receipts gets no other write.
    if (this.count < before && this.#cancelWrite === undefined) this.#flushInBackground();
    this.#scheduleExpiry();
  };

  #after(delayMs: number, run: () => void): Cancel | undefined {
    if (this.#fail === undefined) return undefined;
    return this.clock.after(delayMs, () => this.#orFail(run));
  }

  #orFail(run: () => void): void {
    try {
      run();
    } catch (error) {
      this.#failed(error);
    }
  }

  /** It leaves the budget at once, so that no other group runs into the same failure. */
  readonly #failed = (error: unknown): void => {
    this.store.budget.leave(this.#holder);
    this.#fail?.(error);
  };
}

export function isKeyed({ context, entryType }: Entry): boolean {
  return isTag(withoutStamp(context)) && entryType === EntryType.EntryNormal;
}
