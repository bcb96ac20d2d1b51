// Copies the log into a new file while the old one is in use, then swaps the files. lmdb never returns space to the file system,
// but the copy has no free pages. Appends continue meanwhile. They wait only while the last few entries are copied and the file
// is renamed, so that a crash always leaves one complete log.

import { link, open, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { type LogIndex, maxOf, minOf } from "../../../core/types.js";
import { type EntryRecords, LogEnvironment } from "../../lmdb/environment.js";
import type { GroupChange } from "../../lmdb/group-change.js";
import { missingEntry, StorageFault } from "../../storage-fault.js";
import { NEW_LOG_ENDING, NEW_LOG_PREFIX, requireSpaceFor, syncFolder } from "../../storage-files.js";
import { entryKeyName } from "../records/keys.js";
import type { LogExtent } from "../records/record-values.js";
import type { SharedLog } from "../shared-log.js";
import { SharedCopy } from "./shared-copy.js";

export interface LogRewriteOptions {
  /** The folder of the log. */
  readonly dir: string;
  /** The file in use, which the new one replaces. */
  readonly environment: LogEnvironment;
  /** Returns the extent of group 0's log on disk, as of the last batch. */
  readonly extent: () => LogExtent;
  /** The positions of the other groups' entries. */
  readonly shared: SharedLog;
  /** Runs a function between two batches. Writes wait until it finishes. */
  readonly exclusively: <T>(run: () => Promise<T>) => Promise<T>;
  /** Switches to the new file. Called while writes are paused. */
  readonly replace: (rewritten: RewrittenLog) => void;
}

export interface RewrittenLog {
  readonly environment: LogEnvironment;
  /** Inclusive ranges of group 0's entries in the new file that have left the log since they were copied. */
  readonly garbage: readonly { readonly from: LogIndex; readonly to: LogIndex }[];
  /** Number of entries of the other groups in the new file. */
  readonly sharedEntries: number;
}

/** Entries copied per slice. Slices start small so that appends barely wait, and grow while appends outpace the copy. */
const MIN_SLICE_ENTRIES = 128;
const MAX_SLICE_ENTRIES = 1_024;
const SLICE_BYTES_PER_ENTRY = 512;
/** Maximum entries copied while writes are paused. Usually none are left, which matters because entries may be large. */
const LAST_ENTRIES = 128n;
/** Slice size for those last entries, large so that they take few writes. */
const LAST_SLICE_BYTES = 16 * 1024 ** 2;
const LAST_SHARED_ENTRIES = 1_024;
/** The rewrite is cancelled after copying this multiple of the log's size, because appends are outpacing it. */
const MAX_COPIES = 4n;

let generation = 0;

export class LogRewrite {
  readonly #options: LogRewriteOptions;
  readonly #file: string;
  #abandoned = false;
  /** The lowest and highest index ever copied. */
  #lowest: LogIndex | undefined;
  #highest: LogIndex = 0n;
  /** The copy matches the file in use from the current start of the log up to this index. */
  #copied: LogIndex = 0n;
  /** The first index that the batch in flight writes. */
  #changing: LogIndex | undefined;
  #batchIsUnderWay = false;
  #wake: () => void = () => {};
  #sliceEntries = MIN_SLICE_ENTRIES;

  constructor(options: LogRewriteOptions) {
    this.#options = options;
    generation += 1;
    this.#file = join(options.dir, `${NEW_LOG_PREFIX}-${generation}${NEW_LOG_ENDING}`);
  }

  /** Must be called before every batch is written. */
  batchBegins(changes: readonly GroupChange[]): void {
    const first = changes.find(({ groupId }) => groupId === 0n)?.entries[0]?.index;
    this.#batchIsUnderWay = true;
    this.#changing = first;
    if (first !== undefined) this.#copied = minOf(this.#copied, first - 1n);
  }

  batchEnded(): void {
    this.#batchIsUnderWay = false;
    this.#changing = undefined;
    this.#wake();
  }

  /** Cancels the copy at the next opportunity. */
  abandon(): void {
    this.#abandoned = true;
    this.#wake();
  }

  /**
   * Runs the rewrite. Resolves with true once the new file has replaced the old one and the old one is closed, or with false if
   * nothing has changed.
   * @throws StorageFault `writeFailed`, after which nothing may be written, or another code if the log is damaged. File system
   *   errors are also thrown, and leave the log unchanged.
   */
  async run(): Promise<boolean> {
    // The last close of an unlinked file frees its blocks, which is slow. This handle moves that work off the event loop.
    const old = await open(this.#options.environment.file, "r");
    try {
      return await this.#rewrite();
    } finally {
      await old.close();
    }
  }

  async #rewrite(): Promise<boolean> {
    await this.#remove();
    await requireSpaceFor(this.#file);
    const copy = LogEnvironment.open(this.#file);
    const others = new SharedCopy(this.#options.environment, copy, this.#options.shared);
    let replaced = false;
    try {
      // Two passes: while one part is copied, a lot may be written to the other.
      while (
        !replaced &&
        (await this.#copyOthers(copy, others)) &&
        (await this.#copyMost(copy)) &&
        (await this.#copyOthers(copy, others)) &&
        (await this.#copyMost(copy))
      ) {
        replaced = await this.#options.exclusively(() => this.#finish(copy, others));
      }
    } catch (error) {
      // Not awaited: after a failed write, lmdb may never finish closing.
      copy.close().catch(() => {});
      await this.#remove();
      throw error;
    }
    const leftOver = replaced ? this.#options.environment : copy;
    await leftOver.close();
    const removed = this.#remove();
    // The rewrite has succeeded even if this fails. The next start removes any leftovers.
    await (replaced ? removed.catch(() => {}) : removed);
    return replaced;
  }

  /** Copies the on-disk entries of all groups except group 0. Returns false if the rewrite must be cancelled. */
  async #copyOthers(copy: LogEnvironment, others: SharedCopy): Promise<boolean> {
    const { environment, shared } = this.#options;
    if (environment.groupStore === undefined) return !this.#abandoned;
    await copy.prepareForGroups(shared);
    const most = (shared.size + MIN_SLICE_ENTRIES) * Number(MAX_COPIES);
    while (!this.#abandoned && others.stored <= most && (await others.copyEntries())) await nextTurn();
    return !this.#abandoned && others.stored <= most;
  }

  /** Copies until few entries are left and the copy no longer gains on appends. Returns false if the rewrite must be cancelled. */
  async #copyMost(copy: LogEnvironment): Promise<boolean> {
    const { boundary, last } = this.#options.extent();
    let allowance = (last - boundary.index) * MAX_COPIES + LAST_ENTRIES * MAX_COPIES;
    let isGaining = true;
    while (this.#missing() > (isGaining ? 0n : LAST_ENTRIES)) {
      if (this.#abandoned || allowance < 0n) return false;
      const missing = this.#missing();
      const slice = this.#readSlice(this.#sliceEntries * SLICE_BYTES_PER_ENTRY);
      if (slice.records.length === 0) {
        if (missing <= LAST_ENTRIES) break;
        // Entries that the batch in flight changes or deletes can be copied only after it.
        await this.#batchIsDone();
        continue;
      }
      allowance -= BigInt(slice.records.length);
      await copy.writeRecords(slice);
      isGaining = this.#missing() < missing;
      this.#sliceEntries = isGaining
        ? Math.max(MIN_SLICE_ENTRIES, this.#sliceEntries / 2)
        : Math.min(MAX_SLICE_ENTRIES, this.#sliceEntries * 2);
      await nextTurn();
    }
    return !this.#abandoned;
  }

  /**
   * Waits for the batch in flight.
   * @throws StorageFault `gap`, synchronously, if no batch is in flight to explain the missing entry
   */
  #batchIsDone(): Promise<void> {
    if (!this.#batchIsUnderWay) throw this.#gap();
    return new Promise((resolve) => {
      this.#wake = resolve;
    });
  }

  #gap(): StorageFault {
    const { environment, extent } = this.#options;
    const next = maxOf(this.#copied, extent().boundary.index) + 1n;
    return missingEntry(environment.file, entryKeyName(next));
  }

  /** Copies the remaining entries and the metadata records while writes are paused. Returns false if too much is left. */
  async #finish(copy: LogEnvironment, others: SharedCopy): Promise<boolean> {
    const { environment, extent, replace, dir } = this.#options;
    const { boundary, last } = extent();
    if (this.#missing() > LAST_ENTRIES) return false;
    if (environment.groupStore !== undefined) {
      others.skipDeleted();
      // The first group other than group 0 may have been created meanwhile.
      if (copy.groupStore === undefined || others.missing > LAST_SHARED_ENTRIES) return false;
      while (await others.copyEntries());
      await others.copyRecords();
    }
    let slice = this.#readSlice(LAST_SLICE_BYTES);
    while (this.#missing() > 0n && slice.records.length > 0) {
      await copy.writeRecords(slice);
      slice = this.#readSlice(LAST_SLICE_BYTES);
    }
    if (this.#missing() > 0n) throw this.#gap();
    await copy.writeRecords(slice, environment.readAllRecords());
    await this.#takeName(environment.file);
    try {
      await syncFolder(dir);
    } catch (error) {
      // It is unknown which file would have the name after a crash, so neither may be written.
      throw new StorageFault("writeFailed", {
        file: environment.file,
        problem: "the compacted log could not be made durable under its name",
        remedy: "repair the disk, then start the node again: nothing after this was acknowledged",
        cause: error,
      });
    }
    const garbage = [
      { from: this.#lowest ?? last + 1n, to: minOf(boundary.index, this.#highest) },
      { from: last + 1n, to: this.#highest },
    ];
    replace({ environment: copy.named(environment.file), garbage, sharedEntries: others.stored });
    return true;
  }

  /**
   * Renames the copy to `name`.
   * @throws the file system's error, with the old file still in place
   */
  async #takeName(name: string): Promise<void> {
    const [readers, readersBefore] = [`${name}-lock`, this.#readersBefore];
    // Keep a hard link for rollback. File systems without hard links do without it.
    await link(readers, readersBefore).catch(() => {});
    // Rename the reader table first: processes that open the log from now on must register with the file that will be written.
    await rename(`${this.#file}-lock`, readers);
    try {
      await rename(this.#file, name);
    } catch (error) {
      // Restore the reader table of the old file.
      await rename(readersBefore, readers).catch(() => {});
      throw error;
    }
  }

  get #readersBefore(): string {
    return `${this.#file}-lock-before`;
  }

  #missing(): bigint {
    const { boundary, last } = this.#options.extent();
    return last - maxOf(this.#copied, boundary.index);
  }

  /** Reads the next entries to copy, stopping before those that the batch in flight changes. */
  #readSlice(maxBytes: number): EntryRecords {
    const { boundary, last } = this.#options.extent();
    const from = maxOf(this.#copied, boundary.index) + 1n;
    const end = minOf(last, this.#changing === undefined ? last : this.#changing - 1n);
    const to = minOf(end, from + BigInt(this.#sliceEntries) - 1n);
    const slice = this.#options.environment.readRecords(from, to, maxBytes);
    if (slice.records.length === 0) return slice;
    this.#lowest ??= from;
    this.#copied = from + BigInt(slice.records.length) - 1n;
    this.#highest = maxOf(this.#highest, this.#copied);
    return slice;
  }

  async #remove(): Promise<void> {
    await rm(this.#file, { force: true });
    await rm(`${this.#file}-lock`, { force: true });
    await rm(this.#readersBefore, { force: true });
  }
}
