// A log's file shrinks while in use and keeps the same contents, despite concurrent appends, conflicts, compactions and
// snapshots. Uses real files, which are reopened afterwards.

import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { readdir, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";
import timers from "node:timers/promises";
import { describe, expect, test, vi } from "vitest";
import type { GroupLogs } from "../../../../../src/raft/storage/group-logs.js";
import type { LmdbStorage } from "../../../../../src/raft/storage/lmdb-storage.js";
import { LogInspector } from "../../../../../src/raft/storage/tools/inspect-log.js";
import { verifyLog } from "../../../../../src/raft/storage/tools/verify-log.js";
import type { Logger } from "../../../../../src/util/logger.js";
import { systemClock } from "../../../../../src/util/system-clock.js";
import { replace } from "../../../../cli/surroundings.js";
import { beforeFileOperations } from "../../../../support/failing-files.js";
import { openFiles } from "../../../../support/open-files.js";
import { temporaryFolder } from "../../../../support/temporary-folder.js";
import { generator, RandomWriter } from "../../random-writer.js";
import { damaged } from "../../stored-records.js";
import {
  contents,
  entriesOf,
  MEMBERS,
  numbered,
  openGroup,
  openGroups,
  openLog,
  WITHOUT_TIMERS,
  writeOf,
} from "../../support.js";

const SEED = Number(process.env["COMPACTION_SEED"] ?? 1);
const HISTORIES = 12;
const MIB = 1024 ** 2;

const ignore = () => {};
const SILENT: Logger = { debug: ignore, info: ignore, warn: ignore, error: ignore };

/** Writes 1,000 entries of 4,000 bytes, then compacts the log up to index 600. */
async function holedLog(dir: string, logger?: Logger): Promise<LmdbStorage> {
  const log = await openLog(dir, { bootstrap: MEMBERS, compactFileBytes: Number.POSITIVE_INFINITY, logger });
  for (let first = 2; first < 1002; first += 100) {
    await log.append(writeOf(entriesOf(first, first + 99, 1, 4000), first + 99));
  }
  await log.compact(600n);
  return log;
}

async function sizeOf(dir: string): Promise<number> {
  return (await stat(join(dir, "raft.mdb"))).size;
}

test("returns free pages to the file system and keeps the log", async () => {
  const dir = temporaryFolder();
  const logged: object[] = [];
  const log = await holedLog(dir, { ...SILENT, info: (fields) => logged.push(fields) });
  const before = await sizeOf(dir);
  const { fileBytes: bytesBefore, freeBytes } = log.stats();
  expect(freeBytes).toBeGreaterThan(before / 3);
  expect(await log.compactFile()).toBe(true);
  expect(await sizeOf(dir)).toBeLessThan(before * 0.7);
  const { fileBytes, fileCompactions } = log.stats();
  expect(logged.at(-1)).toEqual({ fileBytes, givenBackBytes: bytesBefore - fileBytes });
  expect(fileBytes).toBeLessThan(before * 0.7);
  expect(fileCompactions).toBe(1);
  expect(contents(log)).toEqual(numbered(601, 1001, 1));
  await log.append(writeOf(entriesOf(1002, 1010, 2), 1010, 2));
  const { membership } = log;
  await log.close();
  const again = await openLog(dir);
  expect(contents(again)).toEqual([...numbered(601, 1001, 1), ...numbered(1002, 1010, 2)]);
  expect(again.storage.initialState().hardState).toMatchObject({ term: 2n, commit: 1010n });
  expect(again.membership).toEqual(membership);
  expect((await readdir(dir)).filter((name) => name.startsWith("raft-new"))).toEqual([]);
});

test("keeps the log when compacting repeatedly or closing meanwhile", async () => {
  const dir = temporaryFolder();
  const log = await holedLog(dir);
  expect(await log.compactFile()).toBe(true);
  expect(await log.compactFile()).toBe(true);
  const third = log.compactFile();
  await log.close();
  expect(await third, "closing does not wait for another copy").toBe(false);
  expect(contents(await openLog(dir))).toEqual(numbered(601, 1001, 1));
});

test("concurrent calls share one compaction", async () => {
  const log = await holedLog(temporaryFolder());
  const [first, second] = await Promise.all([log.compactFile(), log.compactFile()]);
  expect({ first, second }, "both callers see the compaction succeed").toEqual({ first: true, second: true });
  expect(log.stats().fileCompactions).toBe(1);
});

test.skipIf(process.platform !== "linux")(
  "closes the replaced file, so that its disk space is freed",
  async () => {
    const dir = temporaryFolder();
    const log = await holedLog(dir);
    const open = openFiles(dir).toSorted();
    expect(open).toContain(join(dir, "raft.mdb"));
    for (let time = 0; time < 2; time += 1) {
      expect(await log.compactFile()).toBe(true);
      expect(openFiles(dir).toSorted()).toEqual(open);
    }
    await log.close();
    expect(openFiles(dir)).toEqual([]);
  },
);

test.each([1, 2, 3])("a compaction cancelled at slice %i leaves no files behind", async (slices) => {
  const dir = temporaryFolder();
  const log = await openLog(dir, { bootstrap: MEMBERS, compactFileBytes: Number.POSITIVE_INFINITY });
  await log.append(writeOf(entriesOf(2, 600, 1)));
  let copied = 0;
  let closed: Promise<void> | undefined;
  betweenSlices(() => {
    copied += 1;
    if (copied === slices) closed = log.close();
  });
  expect(await log.compactFile()).toBe(false);
  await closed;
  expect(copied).toBe(slices);
  expect(readdirSync(dir).toSorted()).toEqual(["raft.mdb", "raft.mdb-writer-lock", "snapshots"]);
  expect(contents(await openLog(dir))).toEqual(numbered(2, 600, 1));
});

test.each([0n, 1n])("writes continue while late, large entries of group %d are copied", async (groupId) => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir, { compactFileBytes: Number.POSITIVE_INFINITY });
  const log = await openGroup(logs, groupId);
  await log.append(writeOf(entriesOf(2, 300, 1)));
  let copiedBytes = 0;
  betweenSlices(async () => {
    // These writes would never end if the copy had paused writes.
    if (copiedBytes === 0) await log.append(writeOf(entriesOf(301, 350, 1, 100_000)));
    await log.saveMembership(log.membership);
    const copy = readdirSync(dir).find((name) => /^raft-new.*\d$/.test(name)) ?? "";
    copiedBytes = (await stat(join(dir, copy))).size;
  });
  expect(await logs.compactFile()).toBe(true);
  expect(copiedBytes).toBeGreaterThan(50 * 100_000);
  expect(contents(log)).toEqual(numbered(2, 350, 1));
});

test("copies large entries and records of every group", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir, { compactFileBytes: Number.POSITIVE_INFINITY });
  const ids = [1n, 2n, 3n, 4n, 5n];
  // Entries and records each total several MiB, more than one slice of the copy.
  const addresses = MEMBERS.addresses.map((each) => ({ ...each, address: "x".repeat(150_000) }));
  const bootstrap = { ...MEMBERS, addresses };
  for (const groupId of ids) {
    const log = await openGroup(logs, groupId, { bootstrap });
    await log.append(writeOf(entriesOf(2, 101, 1, 5_000)));
  }
  expect(await logs.compactFile()).toBe(true);
  await logs.close();
  const again = await openGroups(dir);
  expect(again.groupIds).toEqual(ids);
  for (const groupId of ids) {
    const log = await openGroup(again, groupId, {});
    expect(contents(log), `group ${groupId}`).toEqual(numbered(2, 101, 1));
    expect(log.membership.addresses, `group ${groupId}`).toEqual(addresses);
  }
});

test.each([0n, 1n])("aborts when group %d grows faster than it is copied", async (groupId) => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir, { compactFileBytes: Number.POSITIVE_INFINITY });
  const log = await openGroup(logs, groupId);
  let last = 600;
  await log.append(writeOf(entriesOf(2, last, 1)));
  let slices = 0;
  betweenSlices(async () => {
    slices += 1;
    if (slices > 50) throw new Error("the compaction did not abort");
    // This is more than one slice of the copy.
    await log.append(writeOf(entriesOf(last + 1, last + 1_100, 1)));
    last += 1_100;
  });
  expect(await logs.compactFile()).toBe(false);
  expect(readdirSync(dir).filter((name) => name.startsWith("raft-new"))).toEqual([]);
  expect(contents(log)).toEqual(numbered(2, last, 1));
});

test.each([
  [0n, "/raft/entry/2 to 30"],
  [1n, "/group/1/raft/entry/2 to 30"],
])("a corrupted entry of group %d fails the compaction and is named", async (groupId, key) => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir, { compactFileBytes: Number.POSITIVE_INFINITY });
  const log = await openGroup(logs, groupId);
  await log.append(writeOf(entriesOf(2, 30, 1)));
  const file = join(dir, "raft.mdb");
  // The file is modified in place, because lmdb has it mapped.
  writeFileSync(file, damaged(readFileSync(file), Buffer.from("17/1 ")), { flag: "r+" });
  await expect(logs.compactFile()).rejects.toMatchObject({ code: "checksum", file, key });
  expect(readdirSync(dir).filter((name) => name.startsWith("raft-new"))).toEqual([]);
  await log.append(writeOf(entriesOf(31, 31, 1)));
  await logs.close();
  await expect(openGroup(await openGroups(dir), groupId)).rejects.toMatchObject({ code: "checksum", key });
});

test("a pending compact() resolves once the new file omits the dead entries", async () => {
  const dir = temporaryFolder();
  const log = await openLog(dir, { bootstrap: MEMBERS, compactFileBytes: Number.POSITIVE_INFINITY });
  await log.append(writeOf(entriesOf(2, 30_000, 1), 30_000));
  const cut = log.compact(29_999n);
  expect(await log.compactFile()).toBe(true);
  await cut;
  expect(log.stats().garbageKeys).toBe(0);
});

test("a failed automatic compaction is logged and retried later", async () => {
  const errors: string[] = [];
  const log = await openLog(temporaryFolder(), {
    bootstrap: MEMBERS,
    compactFileBytes: MIB,
    clock: WITHOUT_TIMERS,
    logger: { ...SILENT, error: (_, message) => errors.push(message) },
  });
  await log.append(writeOf(entriesOf(2, 1001, 1, 4000), 1001));
  await beforeFileOperations(
    async () => {
      await log.compact(950n);
      await expect.poll(() => errors).toEqual([expect.stringContaining("could not be compacted")]);
    },
    (name) => (name === "rename" ? Promise.reject(new Error("EIO")) : undefined),
  );
  expect(log.stats().fileCompactions).toBe(0);
  await log.compact(951n);
  await expect.poll(() => log.stats().fileCompactions).toBe(1);
  expect(contents(log)).toEqual(numbered(952, 1001, 1));
});

test("starts automatically when most of the file is free", async () => {
  const dir = temporaryFolder();
  let checks = 0;
  const log = await openLog(dir, {
    bootstrap: MEMBERS,
    compactFileBytes: MIB,
    clock: WITHOUT_TIMERS,
    freeBytes: async () => {
      checks += 1;
      return 2 ** 40;
    },
  });
  await log.append(writeOf(entriesOf(2, 1001, 1, 4000), 1001));
  const before = await sizeOf(dir);
  const checksBefore = checks;
  await log.compact(600n);
  expect(log.stats().freeBytes).toBeGreaterThan(log.stats().usedBytes);
  expect(checks, "frequent log compactions must not each copy the file").toBe(checksBefore);
  await log.compact(950n);
  // Closing would wait for the running compaction or cancel it, leaving it to the next start.
  await expect.poll(() => log.stats().fileCompactions).toBe(1);
  expect(await sizeOf(dir)).toBeLessThan(before / 3);
});

test("a mostly free file is compacted at the next start", async () => {
  const dir = temporaryFolder();
  const before = await holedLog(dir);
  await before.compact(950n);
  const { fileBytes } = before.stats();
  await before.close();
  const log = await openLog(dir, { compactFileBytes: MIB });
  await expect.poll(() => log.stats().fileCompactions).toBe(1);
  expect(log.stats().fileBytes).toBeLessThan(fileBytes / 3);
  expect(contents(log)).toEqual(numbered(951, 1001, 1));
});

test("needs free space only for the live data plus a margin", async () => {
  const dir = temporaryFolder();
  await (await holedLog(dir)).close();
  let availableBytes = 0;
  const log = await openLog(dir, {
    freeBytes: async () => availableBytes,
    compactFileBytes: Number.POSITIVE_INFINITY,
  });
  const { fileBytes, freeBytes } = log.stats();
  availableBytes = fileBytes - freeBytes;
  expect(await log.compactFile()).toBe(false);
  expect(log.stats()).toMatchObject({ fileBytes, fileCompactions: 0 });
  availableBytes += 16 * MIB;
  expect(await log.compactFile()).toBe(true);
  expect(log.stats().fileBytes).toBeLessThan(fileBytes);
});

test("warns once per space shortage, and proceeds if free space is unknown", async () => {
  let availableBytes: number | undefined = 2 ** 40;
  const warnings: string[] = [];
  const log = await openLog(temporaryFolder(), {
    bootstrap: MEMBERS,
    compactFileBytes: Number.POSITIVE_INFINITY,
    freeBytes: async () => {
      if (availableBytes === undefined) throw new Error("statfs is not supported");
      return availableBytes;
    },
    logger: { ...SILENT, warn: (_, message) => warnings.push(message) },
  });
  const outcomes: [boolean, number][] = [];
  for (availableBytes of [0, 0, 2 ** 40, 0, undefined])
    outcomes.push([await log.compactFile(), warnings.length]);
  expect(outcomes).toEqual([
    [false, 1],
    [false, 1],
    [true, 1],
    [false, 2],
    [true, 2],
  ]);
});

describe("changes during a file compaction", () => {
  const INITIAL_ENTRIES = numbered(2, 300, 1);
  test.each<[string, bigint[], (logs: GroupLogs) => Promise<unknown>, [bigint, string[]][]]>([
    [
      "the first group besides group 0",
      [],
      async (logs) => (await openGroup(logs, 1n)).append(writeOf(entriesOf(2, 5, 1))),
      [[1n, numbered(2, 5, 1)]],
    ],
    ["the removal of a group", [1n, 2n], (logs) => logs.removeGroup(1n), [[2n, INITIAL_ENTRIES]]],
    [
      "another group",
      [1n],
      async (logs) => (await openGroup(logs, 2n)).append(writeOf(entriesOf(2, 5, 1))),
      [
        [1n, INITIAL_ENTRIES],
        [2n, numbered(2, 5, 1)],
      ],
    ],
  ])("the new file reflects %s", async (_name, others, action, left) => {
    const dir = temporaryFolder();
    const logs = await openGroups(dir, { compactFileBytes: Number.POSITIVE_INFINITY });
    for (const groupId of [0n, ...others])
      await (await openGroup(logs, groupId)).append(writeOf(entriesOf(2, 300, 1)));
    betweenSlices(vi.fn().mockImplementationOnce(() => action(logs)));
    expect(await logs.compactFile()).toBe(true);
    await logs.close();
    const again = await openGroups(dir);
    const found = again.groupIds.map(async (groupId) => [groupId, contents(await openGroup(again, groupId))]);
    expect(await Promise.all(found)).toEqual([[0n, INITIAL_ENTRIES], ...left]);
    expect(again.isRemoved(1n)).toBe(!left.some(([groupId]) => groupId === 1n));
  });
});

test("starts on an idle log as soon as a nearly full disk has enough space", async () => {
  const dir = temporaryFolder();
  await (await holedLog(dir)).close();
  let availableBytes = 0;
  const warnings: string[] = [];
  const log = await openLog(dir, {
    freeBytes: async () => availableBytes,
    // This exceeds the file's free bytes, but a fraction of it is enough while space is short.
    compactFileBytes: 8 * MIB,
    logger: { ...SILENT, warn: (_, message) => warnings.push(message) },
    clock: { ...systemClock, after: (delayMs, run) => systemClock.after(delayMs / 100, run) },
  });
  await expect.poll(() => warnings).toHaveLength(1);
  availableBytes = 100 * MIB;
  await expect.poll(() => log.stats().fileCompactions).toBe(1);
  expect(log.space.state).not.toBe("ok");
  expect(warnings).toEqual(["not enough disk space to compact the log file: neededBytes must be free"]);
});

test("removes the temporary files of a compaction interrupted by a crash", async () => {
  const dir = temporaryFolder();
  await (await holedLog(dir)).close();
  await writeFile(join(dir, "raft-new-7.mdb"), "half a file");
  await writeFile(join(dir, "raft-new-7.mdb-lock"), "");
  await writeFile(join(dir, "raft-copy.mdb"), "an operator's copy");
  expect(contents(await openLog(dir))).toEqual(numbered(601, 1001, 1));
  expect((await readdir(dir)).filter((name) => name.startsWith("raft-"))).toEqual(["raft-copy.mdb"]);
});

describe(`file compaction with random concurrent writes (seed ${SEED})`, () => {
  test.each(Array.from({ length: HISTORIES }, (_, nth) => SEED + nth))("history %d", async (seed) => {
    const random = generator(seed);
    const dir = temporaryFolder();
    const log = await openLog(dir, {
      bootstrap: MEMBERS,
      compactFileBytes: Number.POSITIVE_INFINITY,
      cacheBytes: 0,
    });
    const writer = new RandomWriter(log, random);
    for (let nth = 0; nth < 40; nth += 1) await writer.write(60);
    let done = 0;
    for (let round = 0; round < 4; round += 1) {
      let running = true;
      const compacted = log.compactFile().finally(() => {
        running = false;
      });
      while (running) await writer.write(12);
      if (await compacted) done += 1;
      expect(contents(log), `round ${round}`).toEqual(writer.expected);
    }
    expect(done).toBeGreaterThan(0);
    await expect.poll(() => log.stats().garbageKeys).toBe(0);
    await log.close();
    const inspector = await LogInspector.open(dir);
    const report = await verifyLog(inspector);
    await inspector.close();
    expect(report, "compacted and replaced entries leave no leftovers").toMatchObject({
      problems: [],
      leftovers: 0,
    });
    const again = await openLog(dir, { cacheBytes: 0 });
    expect(contents(again)).toEqual(writer.expected);
    expect(again.storage.firstIndex()).toBe(writer.first);
    expect(again.storage.initialState().hardState).toEqual(writer.hardState);
  });
});

/** Runs `action` whenever the compaction yields to the event loop, which it does after each slice that it copies. */
function betweenSlices(action: () => unknown): void {
  const { setImmediate: nextTurn } = timers;
  replace(timers, "setImmediate", () => nextTurn().then(action));
}
