// Reads the outer structure of an LMDB file: its size, its two meta pages, and single pages. lmdb trusts a file's metadata and
// crashes the process if it is wrong, so the file is checked here before lmdb opens it.

import { closeSync, fstatSync, openSync, readSync } from "node:fs";
import { REBUILD_REMEDY, StorageFault } from "../storage-fault.js";
import { META_FLAG, PAGE_HEADER_BYTES, pageTransaction } from "./lmdb-page.js";

const MAGIC = 0xbeefc0de;
/** The data format of lmdb-js 3.5, which stock LMDB 0.9 cannot read. */
const DATA_VERSION = 2;
export const META_PAGES = 2;
const FREE_TREE_AT = PAGE_HEADER_BYTES + 24;
export const TREE_INFO_BYTES = 48;
const LAST_PAGE_AT = FREE_TREE_AT + 2 * TREE_INFO_BYTES;
const META_END = LAST_PAGE_AT + 24;
const MIN_PAGE_BYTES = 512;
const MAX_PAGE_BYTES = 32_768;
/** The byte offset of every page must be a safe integer. */
const MAX_PAGE_NUMBER = BigInt(Math.floor(Number.MAX_SAFE_INTEGER / MAX_PAGE_BYTES) - 1);
/** The flags of a safely opened environment: integer keys in the free list, and a file instead of a folder. */
const META_FLAGS = 0x4008;
/** Set in files that lmdb created while LMDB_RESTORE was set. It affects how they are opened, not their contents. */
const SAFE_RESTORE_FLAG = 0x0800;
/** Pages that the free list has leaked may lie past the end of the file. A few of them are not a fault. */
const LOST_PAGES_TOLERATED = 64;

/** One B+tree, as its parent describes it. */
export interface TreeInfo {
  readonly depth: number;
  readonly branchPages: bigint;
  readonly leafPages: bigint;
  readonly overflowPages: bigint;
  readonly entries: bigint;
  /** Undefined for an empty tree. */
  readonly root: number | undefined;
}

export interface MetaPage {
  readonly pageBytes: number;
  readonly freeTree: TreeInfo;
  readonly mainTree: TreeInfo;
  readonly lastPage: number;
  readonly transaction: bigint;
}

/** The used part of each meta page, by its offset in the file. */
export type MetaBytes = ReadonlyMap<number, Buffer>;

export function corrupt(file: string, place: string, problem: string): StorageFault {
  return new StorageFault("corrupt", { file, key: place, problem, remedy: REBUILD_REMEDY });
}

/** Reads the pages of a file whose meta pages are valid. The caller must close it. */
export class LmdbFile {
  readonly fileBytes: number;
  readonly meta: MetaPage;
  /** The bytes from which `meta` was decoded. */
  readonly metaBytes: MetaBytes;
  readonly #descriptor: number;

  protected constructor(
    readonly file: string,
    descriptor: number,
  ) {
    this.#descriptor = descriptor;
    const [firstBytes, secondBytes] = [Buffer.alloc(META_END), Buffer.alloc(META_END)];
    const first = this.#readMeta(0, 0, firstBytes);
    const second = this.#readMeta(1, first.pageBytes, secondBytes);
    this.metaBytes = new Map([
      [0, firstBytes],
      [first.pageBytes, secondBytes],
    ]);
    this.meta = this.#newest(first, second);
    // Measured last, because a running node extends the file before it writes a meta page.
    this.fileBytes = fstatSync(descriptor).size;
  }

  /** @throws StorageFault `notLmdb`, `version`, `truncated` or `corrupt` */
  static open(file: string): LmdbFile {
    return LmdbFile.withDescriptor(file, (descriptor) => new LmdbFile(file, descriptor));
  }

  protected static withDescriptor<Opened>(file: string, create: (descriptor: number) => Opened): Opened {
    const descriptor = openSync(file, "r");
    try {
      return create(descriptor);
    } catch (error) {
      closeSync(descriptor);
      throw error;
    }
  }

  /** Reads the current state of the same file, even if its name now refers to another. Close only one of the two objects. */
  readAgain(): LmdbFile {
    return new LmdbFile(this.file, this.#descriptor);
  }

  close(): void {
    closeSync(this.#descriptor);
  }

  /**
   * Reads `count` pages, starting at `page`, into `target`.
   * @throws StorageFault `truncated`
   */
  readPages(page: number, count: number, target: Buffer): void {
    const length = count * this.meta.pageBytes;
    const offset = page * this.meta.pageBytes;
    let filled = 0;
    while (filled < length) {
      const bytes = readSync(this.#descriptor, target, filled, length - filled, offset + filled);
      if (bytes === 0) throw this.truncated(`page ${page} is beyond its end`);
      filled += bytes;
    }
  }

  /** Returns the transaction that last wrote the page. */
  pageTransaction(page: number): bigint {
    const header = Buffer.alloc(PAGE_HEADER_BYTES);
    const bytes = readSync(this.#descriptor, header, 0, PAGE_HEADER_BYTES, page * this.meta.pageBytes);
    if (bytes < PAGE_HEADER_BYTES) throw this.truncated(`page ${page} is beyond its end`);
    return pageTransaction(header);
  }

  /** @throws StorageFault if more pages lie past the end of the file than can be free pages */
  requireLength(freePages: number): void {
    const filePages = Math.floor(this.fileBytes / this.meta.pageBytes);
    const missing = this.meta.lastPage + 1 - filePages;
    if (missing <= freePages + LOST_PAGES_TOLERATED) return;
    throw this.truncated(`it has ${filePages} pages, but should have ${this.meta.lastPage + 1}`);
  }

  truncated(problem: string): StorageFault {
    return new StorageFault("truncated", {
      file: this.file,
      problem: `the file is too short (${fstatSync(this.#descriptor).size} bytes): ${problem}`,
      remedy: REBUILD_REMEDY,
    });
  }

  #readMeta(number: number, at: number, bytes: Buffer): MetaPage {
    const place = `meta page ${number}`;
    const bytesRead = readSync(this.#descriptor, bytes, 0, META_END, at);
    if (bytesRead >= PAGE_HEADER_BYTES + 4 && bytes.readUInt32LE(PAGE_HEADER_BYTES) !== MAGIC) {
      throw this.#notLmdb(place);
    }
    if (bytesRead < META_END) throw this.truncated("it ends before its two meta pages");
    if (bytes.readUInt16LE(18) !== META_FLAG) throw this.#notLmdb(place);
    const version = bytes.readUInt32LE(PAGE_HEADER_BYTES + 4);
    if (version !== DATA_VERSION) {
      throw new StorageFault("version", {
        file: this.file,
        key: place,
        problem: `this is an LMDB file of data version ${version}, this program reads version ${DATA_VERSION}`,
        remedy: `use the program that wrote it, or, if it was this one, ${REBUILD_REMEDY}`,
      });
    }
    const pageBytes = bytes.readUInt32LE(FREE_TREE_AT);
    const possible =
      pageBytes >= MIN_PAGE_BYTES && pageBytes <= MAX_PAGE_BYTES && (pageBytes & (pageBytes - 1)) === 0;
    if (!possible) throw corrupt(this.file, place, `a page cannot have ${pageBytes} bytes`);
    if ((bytes.readUInt16LE(FREE_TREE_AT + 4) & ~SAFE_RESTORE_FLAG) !== META_FLAGS) {
      throw corrupt(this.file, place, "it has flags that this program never writes");
    }
    const lastPage = bytes.readBigUInt64LE(LAST_PAGE_AT);
    const transaction = bytes.readBigUInt64LE(LAST_PAGE_AT + 8);
    if (lastPage < 1n || lastPage > MAX_PAGE_NUMBER) {
      throw corrupt(this.file, place, `its last page cannot be ${lastPage}`);
    }
    // Transactions alternate between the two meta pages. An older page mistaken for the newest would undo writes.
    if (transaction !== 0n && Number(transaction & 1n) !== number) {
      throw corrupt(this.file, place, `transaction ${transaction} cannot have written it`);
    }
    return {
      pageBytes,
      freeTree: readTreeInfo(bytes, FREE_TREE_AT, this.file, place),
      mainTree: readPlainTreeInfo(bytes, FREE_TREE_AT + TREE_INFO_BYTES, this.file, place),
      lastPage: Number(lastPage),
      transaction,
    };
  }

  #newest(first: MetaPage, second: MetaPage): MetaPage {
    if (first.pageBytes !== second.pageBytes) {
      throw corrupt(this.file, "meta page 1", "the two meta pages do not agree on the size of a page");
    }
    const distance = first.transaction - second.transaction;
    if (distance !== 1n && distance !== -1n && !(first.transaction === 0n && second.transaction === 0n)) {
      throw corrupt(
        this.file,
        "meta page 1",
        `transactions ${first.transaction} and ${second.transaction} cannot have followed one another`,
      );
    }
    return second.transaction > first.transaction ? second : first;
  }

  #notLmdb(place: string): StorageFault {
    return new StorageFault("notLmdb", {
      file: this.file,
      key: place,
      problem: "the page is not an LMDB meta page: this is another kind of file, or its beginning is damaged",
      remedy: `check the path of the data folder; if it is right, ${REBUILD_REMEDY}`,
    });
  }
}

/** Reads the description of a tree, and checks that the tree has no special key flags. */
export function readPlainTreeInfo(bytes: Buffer, at: number, file: string, place: string): TreeInfo {
  if (bytes.readUInt32LE(at) !== 0 || bytes.readUInt16LE(at + 4) !== 0) {
    throw corrupt(file, place, "it describes a tree of a kind that this program does not write");
  }
  return readTreeInfo(bytes, at, file, place);
}

function readTreeInfo(bytes: Buffer, at: number, file: string, place: string): TreeInfo {
  const root = bytes.readBigUInt64LE(at + 40);
  const isEmpty = root === 0xffff_ffff_ffff_ffffn;
  if (!isEmpty && root > MAX_PAGE_NUMBER) throw corrupt(file, place, `there is no page ${root}`);
  return {
    depth: bytes.readUInt16LE(at + 6),
    branchPages: bytes.readBigUInt64LE(at + 8),
    leafPages: bytes.readBigUInt64LE(at + 16),
    overflowPages: bytes.readBigUInt64LE(at + 24),
    entries: bytes.readBigUInt64LE(at + 32),
    root: isEmpty ? undefined : Number(root),
  };
}
