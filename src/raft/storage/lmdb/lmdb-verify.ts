// Reads a whole LMDB file without lmdb. Every page that lmdb would follow is checked before its contents are used, so that a
// damaged file causes an error and never a crash.

import { quotedKey } from "../storage-fault.js";
import { corrupt, LmdbFile, META_PAGES, type TreeInfo } from "./lmdb-file.js";
import { databaseName } from "./lmdb-tree.js";
import { PageSet } from "./page-set.js";
import { TreeAudit } from "./tree-audit.js";

export interface LmdbFileReport {
  readonly fileBytes: number;
  readonly pageBytes: number;
  readonly usedPages: number;
  readonly freePages: number;
  readonly transaction: bigint;
}

/** Receives a key and its value. Both are views that are valid only during the call. */
export type LmdbRecordVisitor = (key: Buffer, value: Buffer) => void;

/**
 * Verifies the file as of its newest transaction. Visits the records of the root database, then those of each named database, in
 * key order. Every named database must be in `databases`; those in `optional` may be missing from the file. The file must not be
 * written meanwhile.
 * @throws StorageFault naming the page. An error thrown by a visitor also ends the walk.
 */
export async function verifyLmdbFile(
  path: string,
  root: LmdbRecordVisitor,
  databases: ReadonlyMap<string, LmdbRecordVisitor>,
  optional: ReadonlySet<string> = new Set(),
): Promise<LmdbFileReport> {
  const file = LmdbFile.open(path);
  try {
    return await verifyOpenFile(file, root, databases, optional);
  } finally {
    file.close();
  }
}

/**
 * Like `verifyLmdbFile`, but verifies an open file as of the time it was opened. A writer must not change those pages, but may
 * replace the file.
 */
export async function verifyOpenFile(
  file: LmdbFile,
  root: LmdbRecordVisitor,
  databases: ReadonlyMap<string, LmdbRecordVisitor>,
  optional: ReadonlySet<string> = new Set(),
): Promise<LmdbFileReport> {
  const { meta, file: path } = file;
  const filePages = Math.floor(file.fileBytes / meta.pageBytes);
  requireTransaction(file, meta.freeTree);
  requireTransaction(file, meta.mainTree);
  const used = new PageSet(Math.min(meta.lastPage, filePages));
  const free = new FreePages(file);
  await new TreeAudit(file, used, "the list of free pages", meta.freeTree, "integer").run(free);

  const trees = new Map<string, TreeInfo>();
  await new TreeAudit(file, used, "the root database", meta.mainTree).run({
    value: root,
    tree: (key, info) => trees.set(databaseName(key), info),
  });
  const unexpectedTree = (key: Buffer): never => {
    throw corrupt(path, quotedKey(key), "a value should be here, not a database");
  };
  for (const [name, info] of trees) {
    const value = databases.get(name);
    if (value === undefined) throw corrupt(path, JSON.stringify(name), "there should be no such database");
    await new TreeAudit(file, used, `the database ${name}`, info).run({ value, tree: unexpectedTree });
  }
  for (const name of databases.keys()) {
    if (trees.has(name) || optional.has(name)) continue;
    throw corrupt(path, JSON.stringify(name), "the database is missing");
  }

  free.requireApartFrom(used);
  file.requireLength(free.count);
  return {
    fileBytes: file.fileBytes,
    pageBytes: meta.pageBytes,
    usedPages: used.size + META_PAGES,
    freePages: free.count,
    transaction: meta.transaction,
  };
}

/** Checks that the tree's root is not newer than the newest meta page. */
function requireTransaction(file: LmdbFile, tree: TreeInfo): void {
  if (tree.root === undefined) return;
  if (file.pageTransaction(tree.root) > file.meta.transaction) {
    throw corrupt(file.file, `page ${tree.root}`, "it was written after the newest transaction");
  }
}

/** Collects the pages that lmdb would allocate for new data. If one of them were in use, it would be overwritten. */
class FreePages {
  readonly #file: LmdbFile;
  readonly #ranges: { readonly first: number; readonly count: number }[] = [];
  count = 0;

  constructor(file: LmdbFile) {
    this.#file = file;
  }

  /** A record holds a count, then page numbers. A negative number `-n` means that the next number starts a run of `n` pages. */
  value(_key: Buffer, value: Buffer): void {
    const slots = Math.floor(value.length / 8);
    const count = slots === 0 ? -1n : value.readBigInt64LE(0);
    if (count < 0n || count >= BigInt(slots))
      throw this.#corrupt(`a record cannot hold ${count} page numbers`);
    for (let at = 1; at <= Number(count); at += 1) {
      let slot = value.readBigInt64LE(at * 8);
      if (slot === 0n) continue;
      let pages = 1n;
      if (slot < 0n) {
        pages = -slot;
        at += 1;
        slot = at < slots ? value.readBigInt64LE(at * 8) : 0n;
        if (slot === 0n) continue;
      }
      this.#add(slot, pages);
    }
  }

  tree(): void {
    throw this.#corrupt("it holds a tree");
  }

  /** Checks that no free page is in use or listed twice. lmdb never commits a duplicate, since it could allocate that page twice. */
  requireApartFrom(used: PageSet): void {
    const listed = new PageSet(this.#file.meta.lastPage);
    let twice: number | undefined;
    for (const { first, count } of this.#ranges) {
      for (let page = first; page < first + count; page += 1) {
        if (used.has(page))
          throw corrupt(this.#file.file, `page ${page}`, "it is in use although listed as free");
        if (listed.add(page) !== undefined) twice ??= page;
      }
    }
    if (twice !== undefined) throw corrupt(this.#file.file, `page ${twice}`, "it is listed as free twice");
  }

  #add(first: bigint, count: bigint): void {
    const last = first + count - 1n;
    if (first < BigInt(META_PAGES) || last > BigInt(this.#file.meta.lastPage)) {
      throw this.#corrupt(`it lists pages ${first} to ${last}, which do not exist`);
    }
    this.#ranges.push({ first: Number(first), count: Number(count) });
    this.count += Number(count);
  }

  #corrupt(problem: string): Error {
    return corrupt(this.#file.file, "the list of free pages", problem);
  }
}
