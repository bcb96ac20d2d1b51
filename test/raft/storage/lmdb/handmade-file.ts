// A small LMDB file built byte by byte without lmdb. Every page has a known position, so a test can damage exactly one thing.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryFolder } from "../../../support/temporary-folder.js";

export const PAGE_BYTES = 512;
const HEADER_BYTES = 24;
const NO_ROOT = 2n ** 64n - 1n;
export const TRANSACTION = 5;
export const LAST_PAGE = 16;

/** Field offsets in a page header. */
export const HEADER = { number: 0, transaction: 8, kind: 18, lower: 20, upper: 22, firstNode: 24 } as const;
export const KIND = { branch: 1, leaf: 2, overflow: 4, meta: 8 } as const;
export const NODE = { plain: 0, large: 1, tree: 2 } as const;

export function numbers(...values: readonly (number | bigint)[]): Buffer {
  const bytes = Buffer.alloc(values.length * 8);
  for (const [at, value] of values.entries())
    bytes.writeBigUInt64LE(BigInt.asUintN(64, BigInt(value)), at * 8);
  return bytes;
}

/** @param size The value's size, wherever it is stored. In a branch, the child's page number. */
export function node(key: string | Buffer, value: string | Buffer, flags = 0, size = value.length): Buffer {
  const header = Buffer.alloc(8);
  header.writeUInt32LE(size);
  header.writeUInt16LE(flags, 4);
  header.writeUInt16LE(key.length, 6);
  const padding = Buffer.alloc((key.length + value.length) % 2);
  return Buffer.concat([header, Buffer.from(key), Buffer.from(value), padding]);
}

export function child(key: string, page: number): Buffer {
  return node(key, "", Math.floor(page / 2 ** 32), page % 2 ** 32);
}

/** A value that needs two overflow pages. */
export const LARGE_VALUE = "F".repeat(PAGE_BYTES);

export function large(key: string, { first = 10n, transaction = TRANSACTION, pages = 2 } = {}): Buffer {
  return node(key, numbers(first, transaction, pages), NODE.large, LARGE_VALUE.length);
}

interface Tree {
  readonly flags: number;
  readonly depth: number;
  readonly branches: number;
  readonly leaves: number;
  readonly overflow: number;
  readonly entries: number;
  readonly root: number | undefined;
}

export function described(tree: Partial<Tree>): Buffer {
  const { flags = 0, depth = 0, branches = 0, leaves = 0, overflow = 0, entries = 0, root } = tree;
  const bytes = numbers(0, branches, leaves, overflow, entries, root ?? NO_ROOT);
  bytes.writeUInt16LE(flags, 4);
  bytes.writeUInt16LE(depth, 6);
  return bytes;
}

export const LETTERS = { depth: 3, branches: 3, leaves: 3, overflow: 2, entries: 6, root: 4 };

/**
 * ```text
 * 2: the free pages, 12 to 16     3: the root database, with "letters" and "record"
 * 4: the root of "letters" ─┬─ 5 ─┬─ 7: a b
 *                           │     └─ 8: c d
 *                           └─ 6 ─── 9: e f, whose value is on 10 and 11
 * ```
 */
export class HandmadeFile {
  bytes = Buffer.alloc((LAST_PAGE + 1) * PAGE_BYTES);

  constructor() {
    for (const number of [0, 1]) this.#meta(number);
    this.free(numbers(1, 12), numbers(4, 13, 0, -3, 14));
    this.letters(LETTERS);
    this.branch(4, child("", 5), child("e", 6));
    this.branch(5, child("", 7), child("c", 8));
    this.branch(6, child("", 9));
    this.leaf(7, node("a", "A"), node("b", "BB"));
    this.leaf(8, node("c", "C"), node("d", ""));
    this.leaf(9, node("e", "E"), large("f"));
    this.#begin(10, KIND.overflow).writeUInt32LE(2, HEADER.lower);
    this.bytes.write(LARGE_VALUE, 10 * PAGE_BYTES + HEADER_BYTES);
  }

  page(number: number): Buffer {
    return this.bytes.subarray(number * PAGE_BYTES, (number + 1) * PAGE_BYTES);
  }

  /** Writes a 16-bit value into a page. */
  set(number: number, at: number, value: number): void {
    this.page(number).writeUInt16LE(value, at);
  }

  /** Writes a 16-bit value into both meta pages. */
  setMeta(at: number, value: number): void {
    for (const number of [0, 1]) this.set(number, at, value);
  }

  /** Writes the free list, with keys that are in order as numbers but not as bytes. */
  free(first: Buffer, second: Buffer): void {
    this.leaf(2, node(numbers(255), first), node(numbers(256), second));
  }

  letters(tree: Partial<Tree>): void {
    this.leaf(3, node("letters\0", described(tree), NODE.tree), node("record", "R"));
  }

  leaf(number: number, ...nodes: readonly Buffer[]): void {
    this.#fill(this.#begin(number, KIND.leaf), nodes);
  }

  branch(number: number, ...nodes: readonly Buffer[]): void {
    this.#fill(this.#begin(number, KIND.branch), nodes);
  }

  /** Writes the file and resolves with its path. */
  async save(): Promise<string> {
    const path = join(temporaryFolder(), "handmade.mdb");
    writeFileSync(path, this.bytes);
    return path;
  }

  #begin(number: number, kind: number, transaction = TRANSACTION): Buffer {
    const page = this.page(number).fill(0);
    numbers(number, transaction).copy(page);
    page.writeUInt16LE(kind, HEADER.kind);
    return page;
  }

  /** The first node lies at the end of the page. */
  #fill(page: Buffer, nodes: readonly Buffer[]): void {
    let upper = PAGE_BYTES - HEADER_BYTES;
    for (const [at, bytes] of nodes.entries()) {
      upper -= bytes.length;
      bytes.copy(page, HEADER_BYTES + upper);
      page.writeUInt16LE(upper, HEADER.firstNode + 2 * at);
    }
    page.writeUInt16LE(2 * nodes.length, HEADER.lower);
    page.writeUInt16LE(upper, HEADER.upper);
  }

  #meta(number: number): void {
    const page = this.#begin(number, KIND.meta, 0);
    page.writeUInt32LE(0xbeefc0de, META.magic);
    page.writeUInt32LE(2, META.version);
    described({ flags: 0x4008, depth: 1, leaves: 1, entries: 2, root: 2 }).copy(page, META.freeTree);
    page.writeUInt32LE(PAGE_BYTES, META.pageBytes);
    described({ depth: 1, leaves: 1, entries: 2, root: 3 }).copy(page, META.mainTree);
    numbers(LAST_PAGE, TRANSACTION - 1 + number).copy(page, META.lastPage);
  }
}

/** Field offsets in a meta page. */
export const META = {
  magic: 24,
  version: 28,
  pageBytes: 48,
  freeTree: 48,
  mainTree: 96,
  lastPage: 144,
  transaction: 152,
} as const;
