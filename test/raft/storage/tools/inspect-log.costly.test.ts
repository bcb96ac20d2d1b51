// Tests inspecting a log, both stopped and open in a node. Every kind of damage must be reported, while all intact data is still
// read. Uses real LMDB files, damaged on purpose.

import { spawn } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { readdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { EntryType } from "../../../../src/gen/eraftpb_pb.js";
import { LogDatabase } from "../../../../src/gen/records/raft_pb.js";
import { newNormalEntry } from "../../../../src/raft/core/messages.js";
import { LmdbFile } from "../../../../src/raft/storage/lmdb/lmdb-file.js";
import { BRANCH_FLAG, nodeOffset } from "../../../../src/raft/storage/lmdb/lmdb-page.js";
import type { LmdbStorage } from "../../../../src/raft/storage/lmdb-storage.js";
import { LogEnvironment } from "../../../../src/raft/storage/log/environment.js";
import { loadLogFile } from "../../../../src/raft/storage/log/loading/load-log.js";
import { entryKey, RECORD_KEYS } from "../../../../src/raft/storage/log/records/keys.js";
import { ENTRY_HEADER_BYTES } from "../../../../src/raft/storage/log/records/run-codec.js";
import { StorageFault } from "../../../../src/raft/storage/storage-fault.js";
import { findLogFile, inspectLog, LogInspector } from "../../../../src/raft/storage/tools/inspect-log.js";
import { NodePin } from "../../../../src/raft/storage/tools/live-file.js";
import type { LogItem } from "../../../../src/raft/storage/tools/log-items.js";
import {
  type LogReport,
  MAX_PROBLEMS,
  MAX_TERM_SPANS,
  verifyLog,
} from "../../../../src/raft/storage/tools/verify-log.js";
import { beforeFileOperations } from "../../../support/failing-files.js";
import { openFiles } from "../../../support/open-files.js";
import { propertyRuns } from "../../../support/property.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { recordOf } from "../stored-records.js";
import {
  entriesOf,
  MEMBERS,
  numbered,
  openGroup,
  openGroups,
  openLog,
  singly,
  usedFolder,
  writeChanges,
  writeOf,
} from "../support.js";

const SEED = propertyRuns().seed;
const PAGE_BYTES = 4096;

async function inspect(dir: string): Promise<LogInspector> {
  const inspector = await LogInspector.open(dir);
  onTestFinished(() => inspector.close().catch(() => {}));
  return inspector;
}

async function reportOf(dir: string): Promise<LogReport> {
  const inspector = await LogInspector.open(dir);
  try {
    return await verifyLog(inspector);
  } finally {
    await inspector.close();
  }
}

function shown(items: Iterable<LogItem>): string[] {
  return [...items].map((item) =>
    item.kind === "entry" ? `${item.entry.index}/${item.entry.term}` : `damaged ${item.place}`,
  );
}

async function change(dir: string, write: (environment: LogEnvironment) => Promise<void>): Promise<void> {
  const file = join(dir, "raft.mdb");
  const environment = await LogEnvironment.open(file, await loadLogFile(file));
  await write(environment);
  await environment.close();
}

describe("an intact log", () => {
  test("is found by its folder or its file", async () => {
    const dir = await usedFolder();
    expect(findLogFile(dir)).toBe(join(dir, "raft.mdb"));
    expect(findLogFile(join(dir, "raft.mdb"))).toBe(join(dir, "raft.mdb"));
    await writeFile(join(dir, "notes"), "");
    for (const name of ["nowhere", "notes"])
      expect(() => findLogFile(join(dir, name))).toThrow(/no log here.*--data/);
  });

  test("lists all entries or a range, and marks the uncommitted ones", async () => {
    const inspector = await inspect(await usedFolder());
    expect(shown(inspector.items())).toEqual([...numbered(151, 394, 1), ...numbered(395, 410, 3)]);
    expect(shown(inspector.items({ from: 393n, to: 396n }))).toEqual(["393/1", "394/1", "395/3", "396/3"]);
    expect(shown(inspector.items({ from: 411n }))).toEqual([]);
    const standings = [...inspector.items({ from: 400n, to: 401n })].map((item) =>
      item.kind === "entry" ? item.standing : item.kind,
    );
    expect(standings).toEqual(["committed", "uncommitted"]);
  });

  test("is reported with its sizes and terms, and no problems", async () => {
    const report = await reportOf(await usedFolder(singly));
    expect(report).toMatchObject({
      problemCount: 0,
      entries: 260,
      committed: 250,
      uncommitted: 10,
      byType: { normal: 260, empty: 0, membership: 0 },
      terms: [
        { term: 1n, from: 151n, to: 394n },
        { term: 3n, from: 395n, to: 410n },
      ],
    });
    // The batches from 202 and 302 have large entries, and the last batch has small ones.
    const sizes = { large: 2 * 20 * 6_000, middle: (260 - 2 * 20 - 16) * 200, small: 16 * 24 };
    expect(report.recordBytes).toEqual({
      total: 260 * ENTRY_HEADER_BYTES + sizes.large + sizes.middle + sizes.small,
      smallest: ENTRY_HEADER_BYTES + 24,
      largest: ENTRY_HEADER_BYTES + 6_000,
    });
    expect(report.pages?.usedPages).toBeGreaterThan(10);
  });

  test("is not modified by an inspection", async () => {
    const dir = await usedFolder();
    const before = { bytes: readFileSync(join(dir, "raft.mdb")), names: await readdir(dir) };
    await reportOf(dir);
    expect(readFileSync(join(dir, "raft.mdb")).equals(before.bytes)).toBe(true);
    expect(await readdir(dir)).toEqual(before.names);
  });
});

describe("a log that a node has open", () => {
  test("is read consistently despite concurrent writes", async () => {
    const dir = temporaryFolder();
    const log = await openLog(dir, { bootstrap: MEMBERS });
    await log.append(writeOf(entriesOf(2, 500, 1, 300), 500));
    const inspector = await inspect(dir);
    expect(inspector.holderPid).toBe(process.pid);
    const items = inspector.items();
    const seen = [items.next().value];
    for (let round = 0; round < 20; round += 1) {
      const first = 501 + round * 100;
      await log.append(writeOf(entriesOf(first, first + 99, 1, 300), first + 99));
      await log.compact(BigInt(first + 50));
    }
    seen.push(...items);
    expect(shown(seen.filter((item) => item !== undefined))).toEqual(numbered(2, 500, 1));
  });

  test("is verified consistently even if its file is replaced meanwhile", async () => {
    const dir = temporaryFolder();
    const logs = await openGroups(dir, { compactFileBytes: Number.POSITIVE_INFINITY });
    for (const groupId of [0n, 1n]) {
      const log = await openGroup(logs, groupId);
      await log.append(writeOf(entriesOf(2, 500, 1, 300), 500));
      await log.compact(400n);
    }
    const inspector = await inspect(dir);
    expect(await logs.compactFile()).toBe(true);
    await openGroup(logs, 2n);
    const { pages, problems, otherGroups } = await verifyLog(inspector);
    expect({ fileBytes: pages?.fileBytes, problems, otherGroups }).toEqual({
      fileBytes: inspector.fileBytes,
      problems: [],
      otherGroups: 1,
    });
  });

  test.each(["before", "after"])(
    "is read consistently if its file is replaced just %s the pin",
    async (when) => {
      const dir = temporaryFolder();
      const log = await openLog(dir, { bootstrap: MEMBERS, compactFileBytes: Number.POSITIVE_INFINITY });
      await log.append(writeOf(entriesOf(2, 500, 1, 300), 500));
      const { request } = NodePin;
      const spy = vi.spyOn(NodePin, "request").mockImplementationOnce(async (claim) => {
        if (when === "before") await log.compactFile();
        const pin = await request(claim);
        if (when === "after") await log.compactFile();
        return pin;
      });
      onTestFinished(() => spy.mockRestore());
      const report = await inspectLog(dir, {}, async (inspector) => {
        for (let round = 0; round < 20 && spy.mock.calls.length === 1; round += 1) {
          const first = Number(log.storage.lastIndex()) + 1;
          await log.append(writeOf(entriesOf(first, first + 99, 1, 300), first + 99));
          await log.compact(BigInt(first + 50));
        }
        return verifyLog(inspector);
      });
      expect(report.problems).toEqual([]);
    },
  );

  test("reports no holder when the caller has the lock", async () => {
    const dir = temporaryFolder();
    await openLog(dir);
    const inspector = await LogInspector.open(dir, { exclusive: true });
    await inspector.close();
    expect(inspector.holderPid).toBeUndefined();
  });

  test("is reread if the node writes its meta pages during the read", async () => {
    const dir = temporaryFolder();
    const log = await openLog(dir, { bootstrap: MEMBERS });
    await log.append(writeOf(entriesOf(2, 5, 1)));
    const spy = vi.spyOn(LmdbFile.prototype, "readAgain").mockImplementationOnce(() => {
      throw new Error("the meta pages are inconsistent");
    });
    onTestFinished(() => spy.mockRestore());
    expect(shown((await inspect(dir)).items())).toEqual(numbered(2, 5, 1));
  });
});

test.skipIf(process.platform !== "linux")(
  "a finished or failed inspection releases the log's file and pages",
  async () => {
    const dir = temporaryFolder();
    const log = await openLog(dir, { bootstrap: MEMBERS, compactFileBytes: Number.POSITIVE_INFINITY });
    const live = async (rounds: number): Promise<number> => {
      for (let round = 0; round < rounds; round += 1) {
        const first = Number(log.storage.lastIndex()) + 1;
        await log.append(writeOf(entriesOf(first, first + 99, 1, 300), first + 99));
        await log.compact(BigInt(first + 99));
      }
      return log.stats().fileBytes;
    };
    const fileBytes = await live(10);
    const open = openFiles(dir).toSorted();
    await (await LogInspector.open(dir)).close();
    await expect(LogInspector.open(dir, { group: 9n })).rejects.toThrow(/no group 9/);
    expect(openFiles(dir).toSorted()).toEqual(open);
    expect(await live(10)).toBeLessThan(fileBytes * 1.5);
  },
);

/** Reads one entry, prints "begun", and reads the rest when it receives input. */
const OTHER_PROCESS = `
  const { LogInspector } = await import(process.argv[1]);
  const inspector = await LogInspector.open(process.argv[2]);
  const items = inspector.items();
  const seen = [items.next().value];
  console.log("begun");
  process.stdin.once("data", async () => {
    seen.push(...items);
    await inspector.close();
    console.log(seen.map((item) => item.place ?? item.entry.index + "/" + item.entry.term).join());
    process.exit(0);
  });
`;

/** Fails the last step of replacing the log's file. */
function failToReplace(log: LmdbStorage): Promise<boolean> {
  let renamed = 0;
  return beforeFileOperations(
    () => log.compactFile(),
    (name) => {
      if (name === "rename") renamed += 1;
      return name === "rename" && renamed === 2 ? Promise.reject(new Error("EIO")) : undefined;
    },
  );
}

test.each<[string, (log: LmdbStorage) => Promise<unknown>]>([
  ["its original file", async () => {}],
  ["a compacted file", (log) => expect(log.compactFile()).resolves.toBe(true)],
  ["a file whose replacement failed", (log) => expect(failToReplace(log)).rejects.toThrow("EIO")],
])("another process reads a node's log consistently, in %s", async (_file, prepare) => {
  const dir = temporaryFolder();
  const log = await openLog(dir, { bootstrap: MEMBERS });
  await log.append(writeOf(entriesOf(2, 500, 1, 300), 500));
  await prepare(log);
  const module = new URL("../../../../dist/raft/storage/tools/inspect-log.js", import.meta.url).href;
  const reader = spawn(process.execPath, ["--input-type=module", "-e", OTHER_PROCESS, module, dir], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  onTestFinished(() => void reader.kill());
  const lines = createInterface({ input: reader.stdout })[Symbol.asyncIterator]();
  expect((await lines.next()).value).toBe("begun");
  for (let first = 501; first < 2_500; first += 100) {
    await log.append(writeOf(entriesOf(first, first + 99, 1, 300), first + 99));
    await log.compact(BigInt(first + 50));
  }
  reader.stdin.write("on\n");
  expect((await lines.next()).value).toBe(numbered(2, 500, 1).join());
});

describe("a damaged log", () => {
  test("names the entries of a run whose page is destroyed", async () => {
    const dir = await usedFolder();
    const file = join(dir, "raft.mdb");
    const bytes = readFileSync(file);
    const page = Math.floor(bytes.lastIndexOf("282/1 ") / 4096);
    writeFileSync(file, bytes.fill(0xff, page * 4096, (page + 1) * 4096));
    const items = shown((await inspect(dir)).items({ from: 281n, to: 302n }));
    expect(items).toEqual(["281/1", "damaged /raft/entry/282 to 301", "302/1"]);
    expect((await reportOf(dir)).problems.at(-1)?.place).toBe("/raft/entry/282 to 301");
  });

  test("shows the entries around a destroyed page", async () => {
    const dir = await usedFolder(singly);
    const file = join(dir, "raft.mdb");
    const bytes = readFileSync(file);
    const page = Math.floor(bytes.lastIndexOf("300/1 ") / 4096);
    bytes.fill(0xff, page * 4096, (page + 1) * 4096);
    writeFileSync(file, bytes);
    const items = shown((await inspect(dir)).items());
    const entries = items.filter((item) => !item.startsWith("damaged"));
    expect(items.some((item) => item === `damaged page ${page}`)).toBe(true);
    expect(entries.length).toBeGreaterThan(200);
    expect(entries).not.toContain("300/1");
    expect((await reportOf(dir)).problemCount).toBeGreaterThan(1);
  });

  test("does not make the reader loop when its pages form a cycle", async () => {
    const dir = await usedFolder(singly);
    const file = join(dir, "raft.mdb");
    const bytes = readFileSync(file);
    let branches = 0;
    for (let at = 2 * PAGE_BYTES; at < bytes.length; at += PAGE_BYTES) {
      const page = bytes.subarray(at, at + PAGE_BYTES);
      if (page.readUInt16LE(18) !== BRANCH_FLAG) continue;
      branches += 1;
      const count = page.readUInt16LE(20) / 2;
      for (let node = 0; node < count; node += 1) page.writeUInt16LE(at / PAGE_BYTES, nodeOffset(page, node));
    }
    writeFileSync(file, bytes);
    expect(branches).toBeGreaterThan(0);
    expect((await reportOf(dir)).problemCount).toBeGreaterThan(0);
  });

  test("throws a StorageFault if it is entirely unreadable", async () => {
    const dir = temporaryFolder();
    await writeFile(join(dir, "raft.mdb"), "hello");
    await expect(LogInspector.open(dir)).rejects.toBeInstanceOf(StorageFault);
  });

  test(`yields a report or a StorageFault for any corrupted bytes (seed ${SEED})`, async () => {
    const dir = await usedFolder();
    const file = join(dir, "raft.mdb");
    const intact = readFileSync(file);
    const expected = new Set([...numbered(151, 394, 1), ...numbered(395, 410, 3)]);
    let state = SEED;
    const random = (bound: number): number => {
      state = (Math.imul(state, 1_103_515_245) + 12_345) & 0x7fffffff;
      return Math.floor((state / 0x80000000) * bound);
    };
    for (let round = 0; round < 50; round += 1) {
      const bytes = Buffer.from(intact);
      for (let edits = 1 + random(8); edits > 0; edits -= 1) bytes[random(bytes.length)] = random(256);
      writeFileSync(file, bytes);
      try {
        const inspector = await LogInspector.open(dir);
        try {
          const report = await verifyLog(inspector);
          const entries = shown(inspector.items()).filter((item) => !item.startsWith("damaged"));
          // Every entry that passes its checksum was really written, and no entry is missing without a report.
          if (report.problemCount === 0) expect(new Set(entries)).toEqual(expected);
          for (const entry of entries) expect(entry).toMatch(/^\d+\/[13]$/);
        } finally {
          await inspector.close();
        }
      } catch (error) {
        expect(error, `round ${round}`).toBeInstanceOf(StorageFault);
      }
    }
  });
});

test("a report lists the newest terms and the first problems, and counts all problems", async () => {
  const dir = temporaryFolder();
  const log = await openLog(dir, { bootstrap: MEMBERS });
  const entries = Array.from({ length: 2_100 }, (_, at) => entriesOf(at + 2, at + 2, at + 1)).flat();
  await log.append(writeOf(entries, 2, 2_100));
  await log.saveMembership({ ...MEMBERS, index: 5_000n });
  await log.close();
  const { terms, problems } = await reportOf(dir);
  expect(terms).toHaveLength(MAX_TERM_SPANS);
  expect(terms.at(-1)).toEqual({ term: 2_100n, from: 2_101n, to: 2_101n });
  expect(problems).toEqual([
    { place: RECORD_KEYS.confState, problem: expect.stringContaining("the log ends at 2101") },
  ]);
  await writeChanges(join(dir, "raft.mdb"), { garbage: { from: 2n, to: 2_101n } });
  const odd = entries.filter(({ index }) => index % 2n === 1n);
  const puts = odd.map((entry) => ({
    database: LogDatabase.ENTRIES,
    key: entryKey(entry.index),
    value: recordOf(entry),
  }));
  await change(dir, (environment) => environment.writeItems(puts));
  const damaged = await reportOf(dir);
  expect([damaged.problemCount, damaged.problems.length]).toEqual([1_051, MAX_PROBLEMS]);
});

test("verifyLog counts entries by type and reports its progress", async () => {
  const dir = temporaryFolder();
  const log = await openLog(dir, { bootstrap: MEMBERS });
  await log.append(
    writeOf([
      newNormalEntry(1n, 2n),
      { ...newNormalEntry(1n, 3n), entryType: EntryType.EntryConfChangeV2 },
      ...entriesOf(4, 5_000, 1),
    ]),
  );
  await log.close();
  const events: (number | string)[] = [];
  const report = await verifyLog(await inspect(dir), (items) => {
    events.push(items);
    setImmediate(() => events.push("the event loop ran"));
  });
  expect(report.byType).toEqual({ normal: 4_997, empty: 1, membership: 1 });
  expect(events).toEqual([4_096, "the event loop ran"]);
});

test("an open log's size statistics match an inspection of its file", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir, { compactFileBytes: Number.POSITIVE_INFINITY });
  for (const groupId of [0n, 1n]) {
    const log = await openGroup(logs, groupId);
    // The large entries use overflow pages.
    for (const [first, dataBytes] of [
      [2, 9_000],
      [102, 200],
    ] as const)
      await log.append(writeOf(entriesOf(first, first + 99, 1, dataBytes), first + 99));
    await log.compact(50n);
  }
  const { fileBytes, usedBytes, freeBytes } = logs.stats();
  expect(usedBytes + freeBytes).toBe(fileBytes);
  await logs.close();
  const { pages } = await reportOf(dir);
  if (pages === undefined) throw new Error("the report has no page statistics");
  expect(pages.usedPages + pages.freePages).toBe(fileBytes / pages.pageBytes);
  // The free list uses a few pages itself, which lmdb does not count.
  const listPages = pages.usedPages - usedBytes / pages.pageBytes;
  expect(listPages).toBeGreaterThanOrEqual(0);
  expect(listPages).toBeLessThan(5);
});
