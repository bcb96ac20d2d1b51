// Pins what one flush for each batch assumes of lmdb's pages. A power cut may take the newest meta page while the next commit is
// being written, so that commit must leave the pages of the two before it alone.

import assert from "node:assert/strict";
import { join } from "node:path";
import { crc32 } from "node:zlib";
import { open } from "lmdb";
import { expect, onTestFinished, test } from "vitest";
import { environmentOptions } from "../../../../src/raft/storage/lmdb/environment-options.js";
import { LmdbFile } from "../../../../src/raft/storage/lmdb/lmdb-file.js";
import { entryKey } from "../../../../src/raft/storage/log/records/keys.js";
import { Random } from "../../../../src/testing/time/random.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { PAGE_BYTES } from "../models/cached-file.js";
import { reachedPages } from "../models/reached-pages.js";

const SEED = Number(process.env["PAGE_REUSE_SEED"] ?? 1);
const COMMITS = 600;
const MAX_RECORDS = 60;
/** The deletion of this batch frees more pages than lmdb keeps in memory. */
const HUGE_BATCH = { commit: 200, count: 400, bytes: 65_000 };

/** The checksums of the pages that a commit needs. */
type Pages = ReadonlyMap<number, number>;

test(`lmdb marks a commit's root with its transaction, and reuses no page of the last two commits (seed ${SEED})`, async () => {
  const random = new Random(SEED);
  const file = join(temporaryFolder(), "pinned.mdb");
  const root = open({
    ...environmentOptions(file),
    noMetaSync: true,
    mapSize: 2 ** 30,
    pageSize: PAGE_BYTES,
  });
  onTestFinished(() => root.close());
  const entries = root.openDB({ name: "entries", encoding: "binary", keyEncoding: "binary" });
  const history: Pages[] = [];
  let [first, last, reusedAfterThree] = [1, 0, 0];
  for (let commit = 0; commit < COMMITS; commit += 1) {
    const ordinary = {
      count: random.pick([1, 1, 3, 16]),
      bytes: random.pick([100, 256, 2_100, 4_096, 20_000]),
    };
    const { count, bytes } = commit === HUGE_BATCH.commit ? HUGE_BATCH : ordinary;
    const dead = last - first > MAX_RECORDS ? last - random.int(0, 10) : 0;
    const replaced = random.chance(0.1) ? random.int(0, 5) : 0;
    await root.batch(() => {
      for (; first <= dead; first += 1) entries.remove(entryKey(BigInt(first)));
      for (const kept = Math.max(first - 1, last - replaced); last > kept; last -= 1)
        entries.remove(entryKey(BigInt(last)));
      for (const end = last + count; last < end; last += 1)
        entries.put(entryKey(BigInt(last + 1)), Buffer.alloc(bytes, commit));
      root.put(Buffer.from("format"), Buffer.alloc(random.pick([100, 100, 100, 5_000]), commit));
    });
    const lmdb = LmdbFile.open(file);
    try {
      const { mainTree, transaction } = lmdb.meta;
      assert.equal(lmdb.pageTransaction(mainTree.root ?? 0), transaction);
      const [previous = [], second = [], third = []] = history.map((pages) => changedPages(lmdb, pages));
      assert.deepEqual({ commit, overwritten: [...previous, ...second] }, { commit, overwritten: [] });
      reusedAfterThree += third.length;
      history.unshift(new Map(reachedPages(lmdb).map((page) => [page, checksumOf(lmdb, page)])));
      history.splice(3);
    } finally {
      lmdb.close();
    }
  }
  // Otherwise the test would also pass for a file that only grows.
  expect(reusedAfterThree).toBeGreaterThan(0);
});

function changedPages(lmdb: LmdbFile, pages: Pages): number[] {
  return [...pages].filter(([page, checksum]) => checksumOf(lmdb, page) !== checksum).map(([page]) => page);
}

function checksumOf(lmdb: LmdbFile, page: number): number {
  const bytes = Buffer.allocUnsafe(PAGE_BYTES);
  lmdb.readPages(page, 1, bytes);
  return crc32(bytes);
}
