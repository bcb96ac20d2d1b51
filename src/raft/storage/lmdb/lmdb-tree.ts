// Reads the records of one B+tree directly from an LMDB file, and skips damaged parts.

import { quotedKey, StorageFault } from "../storage-fault.js";
import { type LmdbFile, readPlainTreeInfo, TREE_INFO_BYTES, type TreeInfo } from "./lmdb-file.js";
import {
  BIG_DATA_FLAG,
  BRANCH_FLAG,
  childPage,
  isLeaf,
  MAX_TREE_DEPTH,
  NODE_HEADER_BYTES,
  nodeBytes,
  nodeCount,
  nodeFlags,
  nodeKey,
  nodeKeyBytes,
  nodeOffset,
  nodeValueBytes,
  OVERFLOW_FLAG,
  overflowPageCount,
  PAGE_HEADER_BYTES,
  SUB_TREE_FLAG,
} from "./lmdb-page.js";
import { PageSet } from "./page-set.js";

/** An item found in the tree; items come in key order. The buffers are views of pages that are never overwritten, except by an auditor. */
export type TreeItem =
  | { readonly kind: "value"; readonly key: Buffer; readonly value: Buffer }
  | { readonly kind: "tree"; readonly key: Buffer; readonly info: TreeInfo }
  /** A lost page or node. If `key` is set, only that key's value is lost. */
  | {
      readonly kind: "damage";
      readonly place: string;
      readonly problem: string;
      readonly key?: Buffer | undefined;
    };

/** An inclusive key range. Subtrees outside it are not read, but items outside it may still be returned. */
export interface KeySpan {
  readonly from: Buffer;
  /** Undefined to read to the end. */
  readonly to?: Buffer | undefined;
}

/** Sees every page before its items are read, and may throw. */
export interface TreeAuditor {
  /** Collects the pages that were read. */
  readonly used: PageSet;
  /** Provides the memory for a page. It may be reused for the next page of the same level. The root is at level 0. */
  buffer(level: number, bytes: number): Buffer;
  /** @param separator the key in the parent, if any: it must be above all earlier keys, and not above any key of this page */
  checkPage(page: Buffer, place: string, level: number, separator: Buffer | undefined): void;
  /** @param transaction the one that wrote these pages, according to their leaf */
  checkOverflow(pages: Buffer, place: string, transaction: bigint): void;
}

interface Walk {
  readonly file: LmdbFile;
  readonly used: PageSet;
  readonly auditor: TreeAuditor | undefined;
  /** The pages from the root to the current one, each with its next node. */
  readonly path: {
    readonly page: Buffer;
    readonly place: string;
    readonly separator: Buffer | undefined;
    next: number;
  }[];
}

/**
 * Yields the items of a tree. Damage is reported as an item and never thrown.
 * @throws file system errors, and those of the auditor
 */
export function* readTree(
  file: LmdbFile,
  { root }: TreeInfo,
  span?: KeySpan,
  auditor?: TreeAuditor,
): Generator<TreeItem> {
  const filePages = Math.floor(file.fileBytes / file.meta.pageBytes);
  const used = auditor?.used ?? new PageSet(Math.min(file.meta.lastPage, filePages - 1));
  const walk: Walk = { file, used, auditor, path: [] };
  if (root !== undefined) yield* descend(walk, root, undefined);
  for (let current = walk.path.at(-1); current !== undefined; current = walk.path.at(-1)) {
    const { page, place, separator, next: at } = current;
    current.next += 1;
    if (at >= nodeCount(page)) {
      walk.path.pop();
      continue;
    }
    const key = keyAt(page, at);
    if (key === undefined) yield damage(place, `node ${at} reaches beyond the page`);
    else if (isLeaf(page)) yield readLeafNode(walk, page, nodeOffset(page, at), key, place);
    else if (isWanted(span, at === 0 ? undefined : key, keyAt(page, at + 1)))
      yield* descend(walk, childPage(page, nodeOffset(page, at)), at === 0 ? separator : key);
  }
}

/** Finds a database by name. Returns undefined if it does not exist or the path to it is damaged. */
export function findDatabase(file: LmdbFile, name: string): TreeInfo | undefined {
  for (const item of readTree(file, file.meta.mainTree)) {
    if (item.kind === "tree" && databaseName(item.key) === name) return item.info;
  }
  return undefined;
}

/** Strips the zero byte that lmdb appends to database names. */
export function databaseName(key: Buffer): string {
  return key.toString("latin1").replace(/\0$/, "");
}

/** Adds a page to the path, or returns its damage. */
function descend(walk: Walk, number: number, separator: Buffer | undefined): readonly TreeItem[] {
  const place = `page ${number}`;
  const level = walk.path.length;
  if (level >= MAX_TREE_DEPTH) return [damage(place, "the tree is deeper than any tree can be")];
  const page = readPages(walk, number, 1);
  if (typeof page === "string") return [damage(place, page)];
  const flags = page.readUInt16LE(18);
  const count = nodeCount(page);
  if (!isLeaf(page) && flags !== BRANCH_FLAG)
    return [damage(place, `it is of no known kind (flags ${flags})`)];
  walk.auditor?.checkPage(page, place, level, separator);
  if (PAGE_HEADER_BYTES + 2 * count > page.length) return [damage(place, `it cannot hold ${count} nodes`)];
  walk.path.push({ page, place, separator, next: 0 });
  return [];
}

/** Returns the pages, or a description of why they cannot be read. */
function readPages({ file, used, auditor, path }: Walk, number: number, count: number): Buffer | string {
  for (let page = number; page < number + count; page += 1) {
    const problem = used.add(page);
    if (problem !== undefined) return problem;
  }
  const bytes = count * file.meta.pageBytes;
  const pages = auditor?.buffer(path.length, bytes) ?? Buffer.allocUnsafe(bytes);
  file.readPages(number, count, pages);
  const marked = pages.readBigUInt64LE(0);
  return marked === BigInt(number) ? pages : `it is marked as page ${marked}`;
}

function readLeafNode(walk: Walk, page: Buffer, node: number, key: Buffer, place: string): TreeItem {
  const flags = nodeFlags(page, node);
  const valueAt = node + NODE_HEADER_BYTES + key.length;
  const valueBytes = nodeValueBytes(page, node);
  if (node + nodeBytes(page, node) > page.length) return lostValue(key, "its value reaches beyond the page");
  if (flags === 0) return { kind: "value", key, value: page.subarray(valueAt, valueAt + valueBytes) };
  if (flags === BIG_DATA_FLAG) {
    const value = readOverflow(walk, page, valueAt, valueBytes);
    return typeof value === "string" ? lostValue(key, value) : { kind: "value", key, value };
  }
  if (flags !== SUB_TREE_FLAG || valueBytes !== TREE_INFO_BYTES) {
    return damage(place, `a node is of no known kind (flags ${flags})`);
  }
  try {
    return { kind: "tree", key, info: readPlainTreeInfo(page, valueAt, walk.file.file, place) };
  } catch (error) {
    if (error instanceof StorageFault) return lostValue(key, error.problem);
    throw error;
  }
}

function readOverflow(walk: Walk, page: Buffer, at: number, valueBytes: number): Buffer | string {
  const first = page.readBigUInt64LE(at);
  // A value keeps all of its pages if it shrinks in the transaction that has written it.
  const count = Number(page.readBigUInt64LE(at + 16));
  if (
    count < overflowPageCount(valueBytes, walk.file.meta.pageBytes) ||
    first > BigInt(Number.MAX_SAFE_INTEGER)
  ) {
    return `a value of ${valueBytes} bytes cannot take the pages it claims`;
  }
  const pages = readPages(walk, Number(first), count);
  if (typeof pages === "string") return `page ${first}: ${pages}`;
  if (pages.readUInt16LE(18) !== OVERFLOW_FLAG) return `page ${first} does not begin a value`;
  walk.auditor?.checkOverflow(pages, `page ${first}`, page.readBigUInt64LE(at + 8));
  return pages.subarray(PAGE_HEADER_BYTES, PAGE_HEADER_BYTES + valueBytes);
}

/** Returns the key of node number `at`, or undefined if there is no such node within the page. */
function keyAt(page: Buffer, at: number): Buffer | undefined {
  const node = at < nodeCount(page) ? nodeOffset(page, at) : page.length;
  const start = node + NODE_HEADER_BYTES;
  return start <= page.length && start + nodeKeyBytes(page, node) <= page.length
    ? nodeKey(page, node)
    : undefined;
}

/** Whether a child with the keys `[first, next)` overlaps `span`. An undefined bound is open. */
function isWanted(span: KeySpan | undefined, first: Buffer | undefined, next: Buffer | undefined): boolean {
  if (span === undefined) return true;
  if (first !== undefined && span.to !== undefined && first.compare(span.to) > 0) return false;
  return next === undefined || next.compare(span.from) > 0;
}

function damage(place: string, problem: string): TreeItem {
  return { kind: "damage", place, problem };
}

function lostValue(key: Buffer, problem: string): TreeItem {
  return { kind: "damage", place: quotedKey(key), problem, key };
}
