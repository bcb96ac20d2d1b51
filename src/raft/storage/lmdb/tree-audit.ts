// Checks what lmdb relies on in a B+tree, beyond what is needed to read it: the layout of pages, the order of keys, and the counts.

import { corrupt, type LmdbFile, type TreeInfo } from "./lmdb-file.js";
import {
  isLeaf,
  MAX_TREE_DEPTH,
  NODE_HEADER_BYTES,
  nodeBytes,
  nodeCount,
  nodeKey,
  nodeOffset,
  PAGE_HEADER_BYTES,
} from "./lmdb-page.js";
import { readTree, type TreeAuditor } from "./lmdb-tree.js";
import type { PageSet } from "./page-set.js";

/** The audit yields to the event loop after this many pages. */
const PAGES_PER_TURN = 256;

export interface TreeVisitor {
  /** Called for each key and value, in order. Both are views that are valid only during the call. */
  value(key: Buffer, value: Buffer): void;
  /** Called for a key whose value describes another tree. */
  tree(key: Buffer, info: TreeInfo): void;
}

export class TreeAudit implements TreeAuditor {
  readonly #buffers: Buffer[] = [];
  readonly #counted = { branchPages: 0, leafPages: 0, overflowPages: 0, entries: 0 };
  #lastKey: Buffer | undefined;

  /** @param used the pages of this and all other trees of the file */
  constructor(
    private readonly file: LmdbFile,
    readonly used: PageSet,
    private readonly name: string,
    private readonly info: TreeInfo,
    private readonly order: "bytes" | "integer" = "bytes",
  ) {}

  /** @throws StorageFault `corrupt` or `truncated`, or any error that the visitor throws */
  async run(visitor: TreeVisitor): Promise<void> {
    const { file, used, name, info } = this;
    if (info.root === undefined) {
      if (info.depth !== 0 || info.entries !== 0n) this.#fail(name, "it has no root, but is not empty");
      return;
    }
    if (info.depth < 1 || info.depth > MAX_TREE_DEPTH)
      this.#fail(name, `it cannot be ${info.depth} pages deep`);
    let pausedAt = used.size;
    for (const item of readTree(file, info, undefined, this)) {
      if (item.kind === "damage") this.#fail(item.place, item.problem);
      if (item.kind === "value") visitor.value(item.key, item.value);
      else visitor.tree(item.key, item.info);
      if (used.size - pausedAt < PAGES_PER_TURN) continue;
      pausedAt = used.size;
      await new Promise<void>((resolve) => setImmediate(resolve));
    }
    for (const what of ["branchPages", "leafPages", "overflowPages", "entries"] as const) {
      const found = this.#counted[what];
      if (BigInt(found) !== info[what])
        this.#fail(name, `it has ${found} ${what.replace("Pages", " pages")}, not ${info[what]}`);
    }
  }

  buffer(level: number, bytes: number): Buffer {
    const known = this.#buffers[level];
    const buffer = known !== undefined && known.length >= bytes ? known : Buffer.allocUnsafeSlow(bytes);
    this.#buffers[level] = buffer;
    return buffer.subarray(0, bytes);
  }

  checkPage(page: Buffer, place: string, level: number, separator: Buffer | undefined): void {
    if (page.readBigUInt64LE(8) > this.file.meta.transaction)
      this.#fail(place, "it was written by a transaction that was never committed");
    this.#checkLayout(page, place);
    if (
      separator !== undefined &&
      this.#lastKey !== undefined &&
      this.#compare(this.#lastKey, separator) >= 0
    )
      this.#fail(place, "its keys do not follow those of the previous page");
    if (isLeaf(page) !== (level === this.info.depth - 1))
      this.#fail(place, isLeaf(page) ? "a leaf where a branch should be" : "a branch where a leaf should be");
    if (isLeaf(page)) this.#checkKeys(page, place, separator);
    else if (nodeCount(page) === 0) this.#fail(place, "a branch without children");
    this.#counted[isLeaf(page) ? "leafPages" : "branchPages"] += 1;
  }

  checkOverflow(pages: Buffer, place: string, transaction: bigint): void {
    const count = pages.length / this.file.meta.pageBytes;
    const isCommitted = pages.readBigUInt64LE(8) === transaction && transaction <= this.file.meta.transaction;
    if (!isCommitted || pages.readUInt32LE(20) !== count)
      this.#fail(place, "a leaf refers to it as the first page of a value, and it is not");
    this.#counted.overflowPages += count;
  }

  #checkLayout(page: Buffer, place: string): void {
    const lower = page.readUInt16LE(20);
    const upper = page.readUInt16LE(22);
    const space = page.length - PAGE_HEADER_BYTES;
    if ((lower & 1) !== 0 || lower > upper || upper > space)
      this.#fail(place, `its free space cannot lie between ${lower} and ${upper}`);
    let total = 0;
    for (let at = 0; at < lower >> 1; at += 1) {
      const offset = nodeOffset(page, at) - PAGE_HEADER_BYTES;
      if ((offset & 1) !== 0 || offset < upper || offset + NODE_HEADER_BYTES > space)
        this.#fail(place, `node ${at} cannot begin at ${offset}`);
      const size = nodeBytes(page, offset + PAGE_HEADER_BYTES);
      if (offset + size > space) this.#fail(place, `node ${at} reaches beyond the page`);
      total += size + (size & 1);
    }
    if (total !== space - upper) this.#fail(place, `its nodes take ${total} bytes, not ${space - upper}`);
  }

  #checkKeys(leaf: Buffer, place: string, separator: Buffer | undefined): void {
    const count = nodeCount(leaf);
    let previous = this.#lastKey;
    for (let at = 0; at < count; at += 1) {
      const key = nodeKey(leaf, nodeOffset(leaf, at));
      if (this.order === "integer" && key.length !== 8)
        this.#fail(place, `key ${at} has ${key.length} bytes, not 8`);
      if (previous !== undefined && this.#compare(previous, key) >= 0)
        this.#fail(place, `key ${at} is not greater than the one before it`);
      if (at === 0 && separator !== undefined && this.#compare(separator, key) > 0)
        this.#fail(place, "its first key is smaller than its parent says");
      previous = key;
    }
    this.#counted.entries += count;
    this.#lastKey = previous && Buffer.from(previous);
  }

  #compare(left: Buffer, right: Buffer): number {
    if (this.order === "bytes") return left.compare(right);
    return Number(left.readBigUInt64LE(0) - right.readBigUInt64LE(0));
  }

  #fail(place: string, problem: string): never {
    throw corrupt(this.file.file, place, problem);
  }
}
