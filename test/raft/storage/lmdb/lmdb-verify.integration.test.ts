// Finds every page that lmdb would follow or reuse, and damages each in turn. The file must be rejected before lmdb sees it.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { LmdbFile, META_PAGES } from "../../../../src/raft/storage/lmdb/lmdb-file.js";
import { BRANCH_FLAG, LEAF_FLAG, OVERFLOW_FLAG } from "../../../../src/raft/storage/lmdb/lmdb-page.js";
import { readTree } from "../../../../src/raft/storage/lmdb/lmdb-tree.js";
import { PageSet } from "../../../../src/raft/storage/lmdb/page-set.js";
import { loadLogFile } from "../../../../src/raft/storage/log/loading/load-log.js";
import { entryKey } from "../../../../src/raft/storage/log/records/keys.js";
import { StorageFault } from "../../../../src/raft/storage/storage-fault.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { entriesOf, MEMBERS, openLog, singly, writeOf } from "../support.js";

const PAGE_BYTES = 4096;
const SLOT_BYTES = 8;

/** Returns a log file with branch, overflow and free pages. */
async function usedFile(): Promise<Buffer> {
  const dir = temporaryFolder();
  const log = await openLog(dir, {
    bootstrap: MEMBERS,
    compactFileBytes: Number.POSITIVE_INFINITY,
  });
  for (let first = 2; first < 82; first += 8) {
    const large = first % 3 === 0 ? 9_000 : 300;
    await log.append(
      writeOf(
        singly([...entriesOf(first, first, 1, large), ...entriesOf(first + 1, first + 7, 1, 300)]),
        first,
      ),
    );
  }
  await log.compact(30n);
  await log.close();
  return readFileSync(join(dir, "raft.mdb"));
}

/** Decodes a free-list record: a count, then page numbers. A negative number -N means that the next one starts a range of N pages. */
function pagesIn(record: Buffer): number[] {
  const pages: number[] = [];
  let count = 1;
  for (let slot = 1; slot <= Number(record.readBigInt64LE(0)); slot += 1) {
    const number = Number(record.readBigInt64LE(slot * SLOT_BYTES));
    if (number > 0) for (let at = 0; at < count; at += 1) pages.push(number + at);
    count = number < 0 ? -number : 1;
  }
  return pages;
}

/** Analyses a file without using the verifier under test. */
async function opened(bytes: Buffer) {
  const path = join(temporaryFolder(), "raft.mdb");
  writeFileSync(path, bytes);
  const file = LmdbFile.open(path);
  const { transaction, lastPage, freeTree } = file.meta;
  const records = [...readTree(file, freeTree)].flatMap((item) =>
    item.kind === "value" ? [Buffer.from(item.value)] : [],
  );
  file.close();
  const free = new Set(records.flatMap(pagesIn));
  const isUsed = (page: number) => page >= META_PAGES && page <= lastPage && !free.has(page);
  const heads: number[] = [];
  for (let page = META_PAGES; page <= lastPage; page += 1) {
    if (!isUsed(page)) continue;
    heads.push(page);
    // Only the first overflow page of a value has a header.
    if (kindOf(bytes, page) === OVERFLOW_FLAG) page += bytes.readUInt32LE(page * PAGE_BYTES + 20) - 1;
  }
  const outcomeOf = async (change: (bytes: Buffer) => void, length = bytes.length): Promise<unknown> => {
    const changed = Buffer.from(bytes);
    change(changed);
    writeFileSync(path, changed.subarray(0, length));
    return loadLogFile(path).then(
      () => "accepted",
      (error: unknown) => error,
    );
  };
  return { transaction, records, free, heads, outcomeOf };
}

function kindOf(bytes: Buffer, page: number): number {
  return bytes.readUInt16LE(page * PAGE_BYTES + 18);
}

test("rejects a file that lists a used page as free, alone or at either end of a range", async () => {
  const { records, free, heads, outcomeOf } = await opened(await usedFile());
  const followed = heads.find((page) => free.has(page + 1)) ?? 0;
  const preceded = heads.find((page) => free.has(page - 1)) ?? 0;
  const corruptions = [
    { page: followed, slots: [followed] },
    { page: followed, slots: [-2, followed] },
    { page: preceded, slots: [-2, preceded - 1] },
  ];
  const lists = records.filter((record) => pagesIn(record).length > 1);
  expect(lists.length).toBeGreaterThan(0);
  for (const record of lists) {
    for (const { page, slots } of corruptions) {
      const changed = Buffer.from(record);
      for (const [at, slot] of slots.entries()) changed.writeBigInt64LE(BigInt(slot), (at + 1) * SLOT_BYTES);
      const outcome = await outcomeOf((bytes) => replaceAll(bytes, record, changed));
      expect(outcome, slots.join()).toMatchObject({ code: "corrupt", key: `page ${page}` });
    }
  }
});

test("rejects a file that lists a free page twice", async () => {
  const { records, outcomeOf } = await opened(await usedFile());
  const [list, other] = records.filter((record) => pagesIn(record).length > 1);
  if (list === undefined || other === undefined) throw new Error("expected at least two free lists");
  const [own = 0] = pagesIn(list);
  const [others = 0] = pagesIn(other);
  for (const [page, slots] of [
    [own, [own, own]],
    [others, [others]],
    [others, [-1, others]],
  ] as const) {
    const changed = Buffer.from(list);
    for (const [at, slot] of slots.entries()) changed.writeBigInt64LE(BigInt(slot), (at + 1) * SLOT_BYTES);
    const outcome = await outcomeOf((bytes) => replaceAll(bytes, list, changed));
    expect(outcome, slots.join()).toMatchObject({ code: "corrupt", key: `page ${page}` });
  }
});

test("rejects a file with a damaged header on any used page", async () => {
  const bytes = await usedFile();
  const { transaction, heads, outcomeOf } = await opened(bytes);
  const damages: Readonly<Record<string, (copy: Buffer, at: number) => void>> = {
    "a wrong page number": (copy, at) => copy.writeBigUInt64LE(copy.readBigUInt64LE(at) + 1n, at),
    "a future transaction ID": (copy, at) => copy.writeBigUInt64LE(transaction + 1n, at + 8),
    "wrong page flags": (copy, at) => copy.writeUInt16LE(copy.readUInt16LE(at + 18) ^ 0x10, at + 18),
    "a wrong size": (copy, at) => copy.writeUInt16LE(copy.readUInt16LE(at + 20) + 2, at + 20),
  };
  expect(new Set(heads.map((page) => kindOf(bytes, page)))).toEqual(
    new Set([BRANCH_FLAG, LEAF_FLAG, OVERFLOW_FLAG]),
  );
  for (const page of heads) {
    for (const [what, damage] of Object.entries(damages)) {
      const outcome = await outcomeOf((copy) => damage(copy, page * PAGE_BYTES));
      expect(outcome, `page ${page}, ${what}`).toMatchObject({ code: "corrupt" });
    }
  }
});

test("rejects a file with an invalid meta page", async () => {
  const { outcomeOf } = await opened(await usedFile());
  const corruptions: Readonly<Record<string, (copy: Buffer, at: number) => void>> = {
    "no meta page flag": (copy, at) => copy.writeUInt16LE(LEAF_FLAG, at + 18),
    "a wrong magic number": (copy, at) => copy.writeUInt32LE(0, at + 24),
    "a wrong version": (copy, at) => copy.writeUInt32LE(copy.readUInt32LE(at + 28) + 1, at + 28),
    "an invalid page size": (copy, at) => copy.writeUInt32LE(PAGE_BYTES + 1, at + 48),
    "a page size that differs from the file's": (copy, at) => copy.writeUInt32LE(PAGE_BYTES / 2, at + 48),
    "wrong file flags": (copy, at) => copy.writeUInt16LE(copy.readUInt16LE(at + 52) ^ 0x10, at + 52),
    "a last page of 0": (copy, at) => copy.writeBigUInt64LE(0n, at + 144),
    "an impossibly large last page": (copy, at) => copy.writeBigUInt64LE(2n ** 60n, at + 144),
    "the other meta page's transaction ID": (copy, at) => addTo(copy, at + 152, 1n),
    "a future transaction ID": (copy, at) => addTo(copy, at + 152, 4n),
  };
  for (const page of [0, 1]) {
    for (const [what, corrupt] of Object.entries(corruptions)) {
      const outcome = await outcomeOf((copy) => corrupt(copy, page * PAGE_BYTES));
      expect(outcome, `page ${page}: ${what}`).toBeInstanceOf(StorageFault);
    }
  }
  // With the meta pages swapped, the next write would overwrite the newer one.
  const exchanged = await outcomeOf((copy) => {
    const first = Buffer.from(copy.subarray(0, PAGE_BYTES));
    copy.copyWithin(0, PAGE_BYTES, 2 * PAGE_BYTES);
    first.copy(copy, PAGE_BYTES);
  });
  expect(exchanged).toMatchObject({ code: "corrupt" });
});

test("rejects a file in which a tree does not match its description", async () => {
  const bytes = await usedFile();
  const { transaction, outcomeOf } = await opened(bytes);
  const newest = Number(transaction & 1n) * PAGE_BYTES;
  const name = Buffer.from("entries\0");
  const entries: number[] = [];
  for (let at = bytes.indexOf(name); at >= 0; at = bytes.indexOf(name, at + 1))
    entries.push(at + name.length);
  const trees = { "free pages": [newest + 48], records: [newest + 96], entries };
  const fields = { "branch pages": 8, "leaf pages": 16, "overflow pages": 24, entries: 32, root: 40 };
  for (const [tree, places] of Object.entries(trees)) {
    for (const [field, offset] of Object.entries(fields)) {
      const outcome = await outcomeOf((copy) => {
        for (const at of places) addTo(copy, at + offset, 1n);
      });
      expect(outcome, `${field} of ${tree}`).toBeInstanceOf(StorageFault);
    }
    const outcome = await outcomeOf((copy) => {
      for (const at of places) copy.writeUInt16LE(copy.readUInt16LE(at + 6) + 1, at + 6);
    });
    expect(outcome, `depth of ${tree}`).toBeInstanceOf(StorageFault);
  }
});

test("rejects a file with two swapped keys, which lmdb would not find", async () => {
  const { outcomeOf } = await opened(await usedFile());
  const [first, second] = [entryKey(50n), entryKey(52n)];
  const outcome = await outcomeOf((copy) => {
    const intact = Buffer.from(copy);
    for (const [from, to] of [
      [first, second],
      [second, first],
    ] as const)
      for (let at = intact.indexOf(from); at >= 0; at = intact.indexOf(from, at + 1)) to.copy(copy, at);
  });
  expect(outcome).toMatchObject({ code: "corrupt" });
});

test("rejects a file truncated before the end of its last used page", async () => {
  const { heads, outcomeOf } = await opened(await usedFile());
  const last = (heads.at(-1) ?? 0) * PAGE_BYTES;
  for (const length of [last - PAGE_BYTES, last, last + 1, last + PAGE_BYTES - 1])
    expect(await outcomeOf(() => {}, length), `${length} bytes`).toBeInstanceOf(StorageFault);
});

test("tolerates only a few lost pages beyond the end of the file", async () => {
  const TOLERATED = 64;
  const bytes = await usedFile();
  const { free, outcomeOf } = await opened(bytes);
  const withPages = (count: number) =>
    outcomeOf((copy) => {
      for (const at of [0, PAGE_BYTES]) copy.writeBigUInt64LE(BigInt(count - 1), at + 144);
    });
  const most = bytes.length / PAGE_BYTES + free.size + TOLERATED;
  expect(await withPages(most)).toBe("accepted");
  expect(await withPages(most + 1)).toMatchObject({ code: "truncated" });
});

test("verifying a large file yields to the event loop", async () => {
  const dir = temporaryFolder();
  const log = await openLog(dir, { bootstrap: MEMBERS });
  // Each entry has its own overflow pages, so there are few branch and leaf pages.
  await log.append(writeOf(entriesOf(2, 250, 1, 15_000)));
  await log.close();
  let turns = 0;
  let next: NodeJS.Immediate | undefined;
  const count = (): void => {
    turns += 1;
    next = setImmediate(count);
  };
  next = setImmediate(count);
  await loadLogFile(join(dir, "raft.mdb"));
  clearImmediate(next);
  expect(turns).toBeGreaterThan(1);
});

test("PageSet tracks pages in files of any size", () => {
  const LAST = 100_000;
  const pages = new PageSet(LAST);
  // These pages are around byte and chunk boundaries.
  const added = [2, 7, 8, 9, 15, 16, 32_767, 32_768, 32_769, 65_535, 65_536, LAST];
  expect(added.map((page) => pages.add(page))).toEqual(added.map(() => undefined));
  expect(pages.size).toBe(added.length);
  const found = Array.from({ length: LAST + 2 }, (_, page) => page).filter((page) => pages.has(page));
  expect(found).toEqual(added);
  expect(added.map((page) => pages.add(page))).toEqual(added.map(() => "it is used twice"));
  expect([0, 1, LAST + 1].map((page) => pages.add(page))).toEqual(Array(3).fill("there is no such page"));
});

function addTo(bytes: Buffer, at: number, more: bigint): void {
  bytes.writeBigUInt64LE(bytes.readBigUInt64LE(at) + more, at);
}

/** Replaces every occurrence, because freed pages may still hold older copies. */
function replaceAll(bytes: Buffer, from: Buffer, to: Buffer): void {
  for (let at = bytes.indexOf(from); at >= 0; at = bytes.indexOf(from, at + 1)) to.copy(bytes, at);
}
