// The LMDB environment of a state machine: its commits, the pins of its snapshots, and closing it safely.

import { open, type RootDatabase, type Transaction } from "lmdb";
import { bytesOf, type RowKey } from "../../../util/rows.js";
import { environmentOptions } from "../lmdb/environment-options.js";
import { type FileUsage, fileUsage } from "../lmdb/file-usage.js";
import { corrupt, LmdbFile, type TreeInfo } from "../lmdb/lmdb-file.js";
import { childPage, nodeBytes, nodeCount, nodeOffset, PAGE_HEADER_BYTES } from "../lmdb/lmdb-page.js";
import { findDatabase, readTree } from "../lmdb/lmdb-tree.js";
import { withPrivateLock } from "../lmdb/private-lock.js";
import { WrittenFile } from "../lmdb/written-file.js";
import { quotedKey } from "../storage-fault.js";
import { type BatchWriter, commitBatch } from "./commit-batch.js";
import { type StateTable, TABLE_OPTIONS } from "./state-table.js";

const PAGE_BYTES = 4096;
/** The pages are read synchronously, so only this many leaves are sampled, at even distances. */
const SAMPLES = 64;
/** Each node also has an offset in the page's header. */
const OFFSET_BYTES = 2;

/** Keeps LMDB from overwriting the pages that were in use when it was taken, so that they can be read from the file. */
export interface Pin {
  /**
   * Yields the rows of a table, by default the root, from the key `start` on. Their checksums are not verified.
   * @throws StorageFault `corrupt`, or Error if the pin was released
   */
  rows(start: string, table?: string): Iterable<{ readonly key: Buffer; readonly value: Buffer }>;
  release(): void;
}

interface EnvironmentOptions {
  readonly mapSize: number;
  readonly maxDbs?: number;
  /** Replaces the encoder of the root table. */
  readonly encoder?: typeof TABLE_OPTIONS.encoder;
}

export class StateEnvironment {
  readonly root: RootDatabase<Uint8Array, RowKey>;
  /** Pins read through this descriptor, because a rebuild gives the name to another file. */
  readonly #file: LmdbFile;
  readonly #written: WrittenFile;
  readonly #pins = new Set<Pin>();
  #onUnpinned: () => void = () => {};
  /** Lasts until the next commit. lmdb's own read transaction costs a timer and a wake-up in every turn that reads. */
  #reading: { readonly transaction: Transaction } | undefined;
  #isCommitting = false;
  #hasFailed = false;
  #closing: Promise<void> | undefined;

  constructor(path: string, options: EnvironmentOptions) {
    // `keyEncoding` would take precedence over the key encoder.
    const { keyEncoding: _, ...common } = environmentOptions(path);
    this.root = withPrivateLock(path, (link) =>
      open({ ...common, ...TABLE_OPTIONS, ...options, pageSize: PAGE_BYTES, path: link }),
    );
    this.#file = LmdbFile.open(path);
    this.#written = new WrittenFile(this.root, path);
  }

  /** The returned bytes are valid only until the next read. */
  get(key: RowKey, table: StateTable = this.root): Uint8Array | undefined {
    if (!this.#isCommitting) this.#reading ??= { transaction: this.root.useReadTransaction() };
    return table.get(key, this.#reading);
  }

  /** See `commitBatch`. One call at a time. @param path the current name of the file */
  async commit(
    path: string,
    change: () => void,
    stallMs?: number,
    writer: BatchWriter = this.root,
  ): Promise<void> {
    this.#endReading();
    this.#isCommitting = true;
    try {
      await commitBatch(writer, this.#written, path, change, stallMs);
      this.#isCommitting = false;
    } catch (error) {
      this.#hasFailed = true;
      throw error;
    }
  }

  /** Must not be called while a commit is in flight, because the file may then show either state. */
  pin(path: string): Pin {
    const file = this.#file.readAgain();
    this.root.resetReadTxn();
    const transaction = this.root.useReadTransaction();
    const requirePinned = (): void => {
      if (!this.#pins.has(pin)) throw new Error("the snapshot was released while it was being written");
    };
    const pin: Pin = {
      // This bypasses LMDB: pages that are read through its map stay resident, so the process would grow by the whole file.
      *rows(start, table) {
        requirePinned();
        const from = bytesOf(start);
        const tree = table === undefined ? file.meta.mainTree : findDatabase(file, table);
        let hasStarted = false;
        for (const item of tree === undefined ? [] : readTree(file, tree, { from })) {
          if (item.kind === "damage") throw corrupt(path, item.place, item.problem);
          if (item.kind === "tree") throw corrupt(path, quotedKey(item.key), "a record is a database");
          hasStarted ||= item.key.compare(from) >= 0;
          if (hasStarted) yield item;
          requirePinned();
        }
      },
      release: () => {
        if (!this.#pins.delete(pin)) return;
        transaction.done();
        if (this.#pins.size === 0) this.#onUnpinned();
      },
    };
    this.#pins.add(pin);
    return pin;
  }

  usage(tables: Iterable<StateTable> = []): FileUsage {
    return fileUsage(this.root, [this.root, ...tables], PAGE_BYTES);
  }

  /** Estimates the size of a compact copy of the root and these tables. Must not be called while a commit is in flight. */
  estimateCopyBytes(tables: readonly string[] = []): number {
    const file = this.#file.readAgain();
    const trees = [file.meta.mainTree, ...tables.flatMap((name) => findDatabase(file, name) ?? [])];
    return trees.reduce((bytes, tree) => bytes + estimateCopyBytes(file, tree), 0);
  }

  async whenUnpinned(): Promise<void> {
    if (this.#pins.size === 0) return;
    await new Promise<void>((resolve) => {
      this.#onUnpinned = resolve;
    });
  }

  /** Releases all pins, and waits for a commit in flight. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  #endReading(): void {
    this.#reading?.transaction.done();
    this.#reading = undefined;
  }

  async #close(): Promise<void> {
    this.#endReading();
    this.#file.close();
    for (const pin of this.#pins) pin.release();
    const closing = this.root.close();
    // After a failed write, LMDB may never finish closing.
    if (this.#hasFailed) closing.catch(() => {});
    else await closing;
  }
}

/**
 * Estimates the size of a tree after its rows have been copied to a new file. Scattered deletes free no page, because LMDB merges only
 * pages that are less than a quarter full. The tree's pages must not be overwritten meanwhile.
 */
function estimateCopyBytes(file: LmdbFile, tree: TreeInfo): number {
  const { root, depth, leafPages, branchPages, overflowPages } = tree;
  if (root === undefined) return 0;
  const page = Buffer.allocUnsafe(file.meta.pageBytes);
  const samples = Math.min(SAMPLES, Number(leafPages));
  let leavesNow = 0;
  let leavesInCopy = 0;
  for (let sample = 0; sample < samples; sample += 1) {
    let position = (sample + 0.5) / samples;
    // A leaf stands for more leaves the more siblings it and its ancestors have.
    let weight = 1;
    file.readPages(root, 1, page);
    for (let level = 1; level < depth; level += 1) {
      const children = nodeCount(page);
      const child = Math.floor(position * children);
      position = position * children - child;
      weight *= children;
      file.readPages(childPage(page, nodeOffset(page, child)), 1, page);
    }
    leavesNow += weight;
    leavesInCopy += weight * pagesInCopy(page);
  }
  const pages = (Number(leafPages) * leavesInCopy) / leavesNow + Number(branchPages + overflowPages);
  return pages * file.meta.pageBytes;
}

/** Returns the pages that the rows of a leaf take in a copy, usually a fraction of one. */
function pagesInCopy(leaf: Buffer): number {
  const rows = nodeCount(leaf);
  let bytes = 0;
  for (let at = 0; at < rows; at += 1) bytes += nodeBytes(leaf, nodeOffset(leaf, at)) + OFFSET_BYTES;
  const rowsThatFit = Math.floor(((leaf.length - PAGE_HEADER_BYTES) * rows) / bytes);
  // When LMDB splits a full page to append a row, it also moves the last row to the new page.
  return rows / Math.max(1, rowsThatFit - 1);
}
