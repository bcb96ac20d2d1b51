// Finds a batch whose pages have reached the disk and whose meta page has not. Its pages lie among the free ones, and may be torn.
// They only supply values, which count if they match the batch's inventory. LMDB never gets to see them.

import { setImmediate as nextTurn } from "node:timers/promises";
import {
  type BatchInventory,
  type BatchInventory_Span,
  LogDatabase,
} from "../../../../gen/records/raft_pb.js";
import { type LmdbFile, META_PAGES, type TreeInfo } from "../../lmdb/lmdb-file.js";
import { pageTransaction } from "../../lmdb/lmdb-page.js";
import { databaseName, type KeySpan, readTree, type TreeItem } from "../../lmdb/lmdb-tree.js";
import { PageSet } from "../../lmdb/page-set.js";
import { GROUPS_DATABASE } from "../records/group-keys.js";
import { type BatchName, checksumOf, isSameBatch, readInventory } from "../records/inventory.js";
import { KEYS_DATABASE } from "../records/key-records.js";
import { ENTRIES_DATABASE, RECORD_KEYS, recordKeyBytes } from "../records/keys.js";
import type { Put } from "../write-set.js";
import { readRescueFile } from "./rescue-file.js";

export interface LostBatch {
  /** The batch before it, to which the newest meta page leads. */
  readonly previous: BatchName;
  readonly puts: readonly Put[];
}

const SCAN_PAGES = 1024;

const NAMED_DATABASES: ReadonlyMap<string, LogDatabase> = new Map([
  [ENTRIES_DATABASE, LogDatabase.ENTRIES],
  [GROUPS_DATABASE, LogDatabase.GROUPS],
  [KEYS_DATABASE, LogDatabase.KEYS],
]);

/**
 * Returns the batch after the newest commit, unless there is none, or only a part of one.
 * @throws StorageFault and file system errors. A failed read must not be taken for a torn batch.
 */
export async function findLostBatch(file: LmdbFile): Promise<LostBatch | undefined> {
  const previous = inventoryUnder(file, file.meta.mainTree);
  if (previous === undefined) return undefined;
  const puts = (await readRescueFile(file.file, previous)) ?? (await searchPages(file, previous));
  // A batch that has only deleted dead entries need not be restored.
  return puts === undefined || puts.length === 0 ? undefined : { previous, puts };
}

async function searchPages(file: LmdbFile, { session, number }: BatchName): Promise<Put[] | undefined> {
  // One of the pages of the next transaction is the root of its main tree.
  for await (const root of pagesOf(file, file.meta.transaction + 1n)) {
    const main = { ...file.meta.mainTree, root };
    const inventory = inventoryUnder(file, main);
    if (inventory === undefined || !isSameBatch(inventory, { session, number: number + 1n })) continue;
    const puts = readPuts(file, main, inventory);
    if (checksumOf(puts) === inventory.checksum) return puts;
  }
  return undefined;
}

async function* pagesOf(file: LmdbFile, transaction: bigint): AsyncGenerator<number> {
  const { pageBytes } = file.meta;
  const end = pageCount(file);
  const pages = Buffer.allocUnsafeSlow(Math.min(SCAN_PAGES, end) * pageBytes);
  for (let first = META_PAGES; first < end; first += SCAN_PAGES) {
    const count = Math.min(SCAN_PAGES, end - first);
    file.readPages(first, count, pages);
    for (let at = 0; at < count; at += 1) {
      if (pageTransaction(pages, at * pageBytes) === transaction) yield first + at;
    }
    await nextTurn();
  }
}

function inventoryUnder(file: LmdbFile, main: TreeInfo): BatchInventory | undefined {
  const key = recordKeyBytes(RECORD_KEYS.format);
  for (const item of itemsOf(file, main, { from: key, to: key })) {
    if (item.kind === "value" && item.key.equals(key)) return readInventory(item.value);
  }
  return undefined;
}

/** Returns what the trees have in the spans of the inventory. Torn parts are missing or wrong, which the checksum shows. */
function readPuts(file: LmdbFile, main: TreeInfo, { spans }: BatchInventory): Put[] {
  const trees = new Map<LogDatabase | undefined, TreeInfo>([[LogDatabase.ROOT, main]]);
  for (const item of itemsOf(file, main)) {
    if (item.kind === "tree") trees.set(NAMED_DATABASES.get(databaseName(item.key)), item.info);
  }
  return spans.flatMap((span) => {
    const tree = trees.get(span.database);
    return tree === undefined ? [] : [...putsIn(file, tree, span)];
  });
}

function* putsIn(
  file: LmdbFile,
  tree: TreeInfo,
  { database, first, last }: BatchInventory_Span,
): Generator<Put> {
  const from = Buffer.from(first);
  const to = last.length === 0 ? from : Buffer.from(last);
  for (const item of itemsOf(file, tree, { from, to })) {
    if (item.kind !== "value" || item.key.compare(from) < 0 || item.key.compare(to) > 0) continue;
    yield { database, key: item.key, value: item.value };
  }
}

/** Unlike the commit that the meta page describes, a lost one may reach to the end of the file. */
function itemsOf(file: LmdbFile, tree: TreeInfo, span?: KeySpan): Iterable<TreeItem> {
  return readTree(file, tree, span, {
    used: new PageSet(pageCount(file) - 1),
    buffer: (_level, bytes) => Buffer.allocUnsafe(bytes),
    checkPage() {},
    checkOverflow() {},
  });
}

function pageCount({ fileBytes, meta }: LmdbFile): number {
  return Math.floor(fileBytes / meta.pageBytes);
}
