// Many entries are read directly from the file, bypassing lmdb's memory map. The entries must be the same, and the
// process must not grow with the log that it reads. Uses real LMDB files.

import { copyFileSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import type { Entry } from "../../../../src/gen/eraftpb_pb.js";
import { entrySize } from "../../../../src/raft/core/messages.js";
import type { DurableLog } from "../../../../src/raft/runtime/ports/log.js";
import { LmdbFile } from "../../../../src/raft/storage/lmdb/lmdb-file.js";
import type { LmdbStorage } from "../../../../src/raft/storage/lmdb-storage.js";
import { readManyEntries } from "../../../../src/raft/storage/log/long-read.js";
import { SharedLog } from "../../../../src/raft/storage/log/shared-log.js";
import { places } from "../../../support/entries.js";
import { mappedBytes } from "../../../support/mapped-memory.js";
import { openFiles } from "../../../support/open-files.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import {
  contents,
  entriesOf,
  MEMBERS,
  numbered,
  openGroup,
  openGroups,
  openLog,
  writeOf,
} from "../support.js";

const READ_CONTEXT = { canAsync: false, purpose: "other" } as const;

function read(log: DurableLog, low: bigint, high: bigint, maxBytes: number): readonly Entry[] {
  return log.storage.entries(low, high, maxBytes, READ_CONTEXT);
}

function readDirectly(file: string, low: number, high: number, maxBytes = Infinity): Entry[] {
  return readManyEntries(
    file,
    new SharedLog(),
    { groupId: 0n, low: BigInt(low), high: BigInt(high) },
    maxBytes,
  );
}

/** Writes entries 2 to 1,001 in two terms. Every hundredth needs overflow pages. */
async function filled(dir: string): Promise<LmdbStorage> {
  const log = await openLog(dir, { bootstrap: MEMBERS, cacheBytes: 0 });
  for (let first = 2; first < 1_000; first += 100) {
    const term = first < 500 ? 1 : 2;
    await log.append(
      writeOf([...entriesOf(first, first, term, 9_000), ...entriesOf(first + 1, first + 99, term)]),
    );
  }
  return log;
}

test("returns the same entries as lmdb for any range and limit", async () => {
  const dir = temporaryFolder();
  const log = await filled(dir);
  const run = (low: number, high: number, maxBytes = Infinity) =>
    readDirectly(join(dir, "raft.mdb"), low, high, maxBytes);
  // Few entries are read through lmdb.
  const all: Entry[] = [];
  for (let low = 2n; low < 1_002n; low += 100n) all.push(...read(log, low, low + 100n, Infinity));
  expect(all.map(({ index }) => index)).toEqual(Array.from({ length: 1_000 }, (_, at) => BigInt(at + 2)));
  expect(run(2, 1_002)).toEqual(all);
  for (const low of [3, 14, 102, 499]) expect(run(low, low + 256)).toEqual(all.slice(low - 2, low + 254));
  // The first entry's 9,000 bytes exceed the limit, but one entry is always returned.
  expect(run(2, 1_000, 100)).toEqual(all.slice(0, 1));
  expect(run(3, 1_000, 100)).toEqual(all.slice(1, 4));
  const bytes = all.slice(1, 3).reduce((sum, entry) => sum + entrySize(entry), 0);
  expect([run(3, 1_000, bytes - 1), run(3, 1_000, bytes)].map(places)).toEqual([["3/1"], ["3/1", "4/1"]]);
  expect(run(900, 4_000)).toEqual([]);
  expect(readDirectly(join(dir, "nowhere.mdb"), 2, 1_000)).toEqual([]);
});

test("never returns replaced entries, even while writes are in flight", async () => {
  const log = await filled(temporaryFolder());
  for (let term = 3; term < 40; term += 1) {
    const replaced = log.append(writeOf(entriesOf(500 + term, 1_001, term)));
    expect(read(log, 2n, 1_002n, Infinity).at(-1)).toMatchObject({ index: 1_001n, term: BigInt(term) });
    await replaced;
    const next = log.append(writeOf(entriesOf(1_002, 1_002, term)));
    const run = read(log, 2n, 1_002n, Infinity);
    expect(run.at(-1)).toMatchObject({ index: 1_001n, term: BigInt(term) });
    expect(run.at(498 + term)).toMatchObject({ index: BigInt(500 + term), term: BigInt(term) });
    await next;
  }
});

describe("a file that differs from the log", () => {
  /** Makes all later direct reads see the file as it is now. */
  const freeze = (dir: string): void => {
    const [file, copy] = [join(dir, "raft.mdb"), join(dir, "before.mdb")];
    copyFileSync(file, copy);
    const { open } = LmdbFile;
    const opened = vi.spyOn(LmdbFile, "open").mockImplementation(() => open(copy));
    onTestFinished(() => opened.mockRestore());
  };

  test("lmdb takes precedence when the direct read is stale", async () => {
    const dir = temporaryFolder();
    const log = await openLog(dir, { bootstrap: MEMBERS, cacheBytes: 0 });
    await log.append(writeOf(entriesOf(2, 300, 1)));
    freeze(dir);
    await log.append(writeOf(entriesOf(300, 300, 2)));
    expect(contents(log)).toEqual([...numbered(2, 299, 1), "300/2"]);
  });
});

test.each([
  { between: 700, opens: 1 },
  { between: 1_000, opens: 0 },
])(
  "a group's entries are read directly unless they are far apart: $between between",
  async ({ between, opens }) => {
    const logs = await openGroups(temporaryFolder(), { cacheBytes: 0 });
    const [log, beside] = [await openGroup(logs, 1n), await openGroup(logs, 2n)];
    await log.append(writeOf(entriesOf(2, 150, 1)));
    await beside.append(writeOf(entriesOf(2, 1 + between, 1)));
    await log.append(writeOf(entriesOf(151, 300, 1)));
    const opened = vi.spyOn(LmdbFile, "open");
    onTestFinished(() => opened.mockRestore());
    expect(contents(log)).toEqual(numbered(2, 300, 1));
    expect(opened).toHaveBeenCalledTimes(opens);
  },
);

test("a shared group's read omits replaced and compacted entries", async () => {
  const logs = await openGroups(temporaryFolder(), { cacheBytes: 0 });
  const [log, beside] = [await openGroup(logs, 1n), await openGroup(logs, 2n)];
  for (const [first, last, term] of [
    [2, 400, 1],
    [300, 700, 2],
    [650, 1_000, 3],
  ] as const) {
    const between = beside.append(writeOf(entriesOf(first, last, term)));
    await log.append(writeOf(entriesOf(first, last, term), 100, term));
    await between;
  }
  await log.compact(50n);
  const expected = [...numbered(51, 299, 1), ...numbered(300, 649, 2), ...numbered(650, 1_000, 3)];
  expect(contents(log)).toEqual(expected);
  const run = read(log, 60n, 320n, Infinity);
  expect(run.map(({ index, term }) => `${index}/${term}`)).toEqual(expected.slice(9, 269));
});

test.skipIf(process.platform !== "linux")("leaks no file descriptor", async () => {
  const dir = temporaryFolder();
  const log = await filled(dir);
  const before = openFiles(dir);
  // One read is complete, and one stops at its limit.
  for (const maxBytes of [Infinity, 100]) read(log, 2n, 1_002n, maxBytes);
  expect(openFiles(dir)).toEqual(before);
});

test("a read of a damaged run throws, and names its entries", async () => {
  const dir = temporaryFolder();
  const log = await filled(dir);
  const file = join(dir, "raft.mdb");
  const bytes = readFileSync(file);
  // Every occurrence is damaged, because freed pages may hold copies.
  const text = Buffer.from("600/2 600/2 600/2");
  for (let at = bytes.indexOf(text); at !== -1; at = bytes.indexOf(text, at + 1)) bytes.write("X", at);
  writeFileSync(file, bytes);
  expect(read(log, 2n, 502n, Infinity).at(-1)?.index).toBe(501n);
  expect(() => read(log, 2n, 1_002n, Infinity)).toThrow("/raft/entry/502 to 601");
});

test.skipIf(process.platform !== "linux").each([0n, 1n])(
  "reading a long log does not grow the mapped memory: group %d",
  async (groupId) => {
    const dir = temporaryFolder();
    const before = await openGroups(dir);
    const [written, beside] = [await openGroup(before, groupId), await openGroup(before, 2n)];
    for (let first = 2; first < 20_000; first += 4_000) {
      // The other group's entries are interleaved.
      void beside.append(writeOf(entriesOf(first / 2 + 1, first / 2 + 2_000, 1)));
      await written.append(writeOf(entriesOf(first, first + 3_999, 1, 250)));
    }
    await before.close();
    const log = await openGroup(await openGroups(dir, { cacheBytes: 0 }), groupId);
    const mappedBefore = mappedBytes(dir);
    let next = 2n;
    while (next <= log.storage.lastIndex())
      next += BigInt(read(log, next, log.storage.lastIndex() + 1n, 256 * 1024).length);
    expect(log.stats().usedBytes).toBeGreaterThan(4 * 1024 * 1024);
    expect(mappedBytes(dir) - mappedBefore).toBeLessThan(1024 * 1024);
  },
);
