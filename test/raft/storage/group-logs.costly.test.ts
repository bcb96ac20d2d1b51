// Tests the logs of many groups in one file, on real LMDB. Each meets the log contract and is isolated from the others. A file
// with one group keeps the original format.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { describe, expect, test, vi } from "vitest";
import { newConfState, newHardState, newSnapshot } from "../../../src/raft/core/messages.js";
import type { GroupLog } from "../../../src/raft/storage/group-log.js";
import type { GroupLogs, GroupLogsOptions } from "../../../src/raft/storage/group-logs.js";
import { LogEnvironment } from "../../../src/raft/storage/log/environment.js";
import { groupEntryKey, readGroupKey } from "../../../src/raft/storage/log/records/group-keys.js";
import { ENTRY_HEADER_BYTES } from "../../../src/raft/storage/log/records/run-codec.js";
import { SnapshotFiles } from "../../../src/raft/storage/snapshots/snapshot-files.js";
import type { StorageFault } from "../../../src/raft/storage/storage-fault.js";
import { LogInspector } from "../../../src/raft/storage/tools/inspect-log.js";
import { verifyLog } from "../../../src/raft/storage/tools/verify-log.js";
import { type DurableLogUnderTest, durableLogContract } from "../../../src/testing/durable-log-contract.js";
import { kept } from "../../support/garbage.js";
import { STAMP, TAG, withContext } from "../../support/stamped-key.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { generator, RandomWriter } from "./random-writer.js";
import { damaged, recordsIn } from "./stored-records.js";
import {
  contents,
  entriesOf,
  MEMBERS,
  numbered,
  openGroup,
  openGroups,
  openLog,
  writeOf,
} from "./support.js";

const SEED = Number(process.env["GROUPS_SEED"] ?? 1);
const HISTORIES = 2;

describe.each([
  { name: "with the file reopened", cacheBytes: undefined, reopensFile: true },
  { name: "without a cache", cacheBytes: 0, reopensFile: true },
  { name: "reopened while the others keep running", cacheBytes: 0, reopensFile: false },
])("a group among others, $name", ({ cacheBytes, reopensFile }) => {
  const open = async (dir: string): Promise<DurableLogUnderTest> => {
    const logs = await openGroups(dir, { cacheBytes });
    // Other groups have entries before, between and after this group's.
    const others = await Promise.all([0n, 6n, 8n].map((groupId) => openGroup(logs, groupId)));
    const write = (): void => {
      for (const other of others) {
        const next = Number(other.storage.lastIndex()) + 1;
        other.append(writeOf(entriesOf(next, next + 2, 1))).catch(() => {});
      }
    };
    const reach = async (): Promise<DurableLogUnderTest> => {
      write();
      const log = await openGroup(logs, 7n, {});
      return {
        log: interleaved(log, write),
        reopen: async () => {
          if (!reopensFile) {
            await log.close();
            return reach();
          }
          await logs.close();
          return open(dir);
        },
      };
    };
    return reach();
  };
  for (const { name, run } of durableLogContract(async () => open(temporaryFolder()))) test(name, run);
});

/** Wraps the log so that `between` runs before each append. */
function interleaved(log: GroupLog, between: () => void): GroupLog {
  return new Proxy(log, {
    get(target, name) {
      if (name === "append") between();
      const value: unknown = Reflect.get(target, name, target);
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
}

describe("groups that share a file", () => {
  const FIRST = numbered(2, 30, 1);

  test.each<[string, (log: GroupLog) => Promise<unknown>, string[]]>([
    ["a snapshot", (log) => log.append(snapshotAt(50)), []],
    ["a compaction", (log) => log.compact(20n), numbered(21, 30, 1)],
    [
      "entries replaced by a new leader",
      (log) => log.append(writeOf(entriesOf(25, 26, 2))),
      [...numbered(2, 24, 1), "25/2", "26/2"],
    ],
    ["an invalid append", (log) => log.append(writeOf(entriesOf(90, 90, 1))).catch(() => {}), FIRST],
    ["closing the group", (log) => log.close(), FIRST],
  ])("other groups are not affected by one group's event: %s", async (_name, action, left) => {
    const dir = temporaryFolder();
    const logs = await openGroups(dir);
    const [first, second, third] = await Promise.all([
      openGroup(logs, 0n),
      openGroup(logs, 1n),
      openGroup(logs, 2n),
    ]);
    for (const log of [first, second, third]) await log.append(writeOf(entriesOf(2, 30, 1), 20));
    await action(second);
    for (const log of [first, third]) {
      await log.append(writeOf(entriesOf(31, 40, 1), 31));
      expect(contents(log)).toEqual(numbered(2, 40, 1));
    }
    await logs.close();
    const again = await openGroups(dir);
    expect(again.groupIds).toEqual([0n, 1n, 2n]);
    expect(contents(await openGroup(again, 0n))).toEqual(numbered(2, 40, 1));
    expect(contents(await openGroup(again, 1n))).toEqual(left);
    expect(contents(await openGroup(again, 2n))).toEqual(numbered(2, 40, 1));
  });

  test("concurrent writes of all groups share one batch", async () => {
    const logs = await openGroups(temporaryFolder());
    const groups = await Promise.all(Array.from({ length: 100 }, (_, at) => openGroup(logs, BigInt(at))));
    const { batches } = logs.stats();
    await Promise.all(groups.map((log) => log.append(writeOf(entriesOf(2, 2, 1)))));
    expect(logs.stats()).toMatchObject({ groups: 100, batches: batches + 1 });
  });
});

test("after an invalid write, a group cannot be reopened until a restart", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const fatal: string[] = [];
  const onFatal = ({ message }: Error) => fatal.push(message);
  const log = await openGroup(logs, 1n, { bootstrap: MEMBERS, onFatal });
  await log.append(writeOf(entriesOf(2, 30, 3), 20, 3));
  // The entries are valid, but the hard state's term goes backwards.
  await expect(log.append(writeOf(entriesOf(25, 40, 4), 20, 2))).rejects.toThrow("would go back");
  expect(fatal).toEqual([expect.stringContaining("would go back")]);
  await log.close();
  await expect(openGroup(logs, 1n)).rejects.toThrow("restart the node");
  await logs.close();
  const again = await openGroup(await openGroups(dir), 1n);
  expect(contents(again)).toEqual(numbered(2, 30, 3));
});

test("a folder that could not be prepared for groups rejects all writes", async () => {
  const logs = await openGroups(temporaryFolder());
  const first = await openGroup(logs, 0n);
  vi.spyOn(LogEnvironment.prototype, "prepareForGroups").mockRejectedValueOnce(new Error("no space"));
  await expect(openGroup(logs, 1n)).rejects.toMatchObject({ code: "writeFailed" });
  expect(await refusals(logs, first)).toEqual(new Set(["writeFailed"]));
});

test("a closed folder rejects every call", async () => {
  const logs = await openGroups(temporaryFolder());
  const first = await openGroup(logs, 0n);
  const { usedBytes, batches } = first.stats();
  await logs.close();
  expect(await refusals(logs, first)).toEqual(new Set(["closed"]));
  expect(first.stats(), "a closed log still reports its last stats").toMatchObject({ usedBytes, batches });
});

/** Calls every operation and returns the set of outcomes. */
async function refusals(logs: GroupLogs, log: GroupLog): Promise<ReadonlySet<string>> {
  const calls: readonly (() => Promise<unknown>)[] = [
    () => openGroup(logs, 3n),
    () => logs.removeGroup(4n),
    () => logs.compactFile(),
    () => log.append(writeOf(entriesOf(2, 2, 1))),
    () => log.saveMembership(MEMBERS),
    () => log.compact(1n),
    () => log.compactFile(),
  ];
  const outcomes = calls.map((call) =>
    call().then(
      () => `${call}: done`,
      (error: StorageFault) => error.code,
    ),
  );
  return new Set(await Promise.all(outcomes));
}

test.each([0n, 1n])(
  "group %d keeps its installed snapshot and earlier addresses across restarts",
  async (groupId) => {
    const dir = temporaryFolder();
    const snapshot = newSnapshot(50n, 1n, newConfState({ voters: [1n, 2n] }));
    for (const start of [1, 2, 3]) {
      const logs = await openGroups(dir);
      const log = await openGroup(logs, groupId);
      if (start === 1) await log.append({ ...writeOf([]), snapshot });
      else expect(log.installedSnapshot, `start ${start}`).toEqual(snapshot);
      const { confState, addresses } = log.membership;
      expect([confState?.voters, addresses], `start ${start}`).toEqual([[1n, 2n], MEMBERS.addresses]);
      if (start === 2) expect(await logs.compactFile()).toBe(true);
      await log.close();
      // Reopening only the group keeps the snapshot too.
      expect((await openGroup(logs, groupId)).installedSnapshot, `start ${start}`).toEqual(snapshot);
      await logs.close();
    }
  },
);

test("groups share one cache limit, and closed groups release their share", async () => {
  const cacheBytes = 50_000;
  const entryBytes = ENTRY_HEADER_BYTES + 24;
  const logs = await openGroups(temporaryFolder(), { cacheBytes });
  const groups = await Promise.all(Array.from({ length: 10 }, (_, at) => openGroup(logs, BigInt(at))));
  const fill = async (log: GroupLog, count: number): Promise<void> => {
    const { storage } = log;
    const first = storage.lastIndex() + 1n;
    await log.append(writeOf(entriesOf(Number(first), Number(first) + count - 1, 1)));
    storage.entries(first, first + BigInt(count), Infinity, { canAsync: false, purpose: "ready" });
  };
  for (const log of groups) await fill(log, 200);
  const cached = groups.map((log) => log.stats().cachedBytes);
  expect(cached.reduce((sum, bytes) => sum + bytes, 0)).toBeLessThanOrEqual(cacheBytes);
  expect([cached[0], cached[9]], "the most recent entries stay cached").toEqual([0, 200 * entryBytes]);
  const [last, ...others] = groups.toReversed();
  if (last === undefined) throw new Error("expected at least one group");
  await Promise.all(others.map((log) => log.close()));
  await fill(last, 700);
  expect(last.stats().cachedBytes).toBe(900 * entryBytes);
});

test("a closed log is garbage collected while its group still exists", async () => {
  const logs = await openGroups(temporaryFolder());
  const use = async () => {
    const log = await openGroup(logs, 1n);
    await log.close();
    return new WeakRef(log);
  };
  expect(await kept(new Map([["the log", await use()]]))).toEqual([]);
  expect(logs.groupIds).toEqual([1n]);
});

test.each([
  ["a commit index", newHardState(2n, 0n, 20n), 0],
  ["a vote", newHardState(2n, 3n, 10n), 1],
  ["a term", newHardState(3n, 0n, 10n), 1],
])("changing %s is flushed only if Raft needs it to be durable", async (_name, hardState, batches) => {
  for (const groupId of [0n, 1n]) {
    const logs = await openGroups(temporaryFolder());
    const log = await openGroup(logs, groupId);
    await log.append({ ...writeOf(entriesOf(2, 30, 1)), hardState: newHardState(2n, 0n, 10n) });
    const before = logs.stats().batches;
    await log.append({ snapshot: undefined, entries: [], hardState, mustSync: false });
    expect(logs.stats().batches - before).toBe(batches);
  }
});

test("a group ID must fit in 64 unsigned bits", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const last = 2n ** 64n - 1n;
  for (const groupId of [-1n, last + 1n]) await expect(openGroup(logs, groupId)).rejects.toThrow(RangeError);
  await (await openGroup(logs, last)).append(writeOf(entriesOf(2, 5, 1)));
  await logs.close();
  expect(contents(await openGroup(await openGroups(dir), last))).toEqual(numbered(2, 5, 1));
});

test("300 groups survive a file compaction and a restart", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const options = { snapshots: await SnapshotFiles.open(join(dir, "snapshots")), bootstrap: MEMBERS };
  const ids = Array.from({ length: 300 }, (_, at) => BigInt(at) * 1_000_000_007n + 1n);
  await Promise.all(
    ids.map(async (groupId, at) => {
      const log = await openGroup(logs, groupId, options);
      await log.append(writeOf(entriesOf(2, 2 + (at % 5), 1), 2));
    }),
  );
  // Their records need more than one slice of the copy.
  expect(await logs.compactFile()).toBe(true);
  await logs.close();
  const again = await openGroups(dir);
  expect([...again.groupIds].sort((a, b) => (a < b ? -1 : 1))).toEqual(ids);
  for (const [at, groupId] of ids.entries()) {
    expect(contents(await openGroup(again, groupId, options))).toEqual(numbered(2, 2 + (at % 5), 1));
  }
});

test("a write of over 1 MiB keeps its hard state, in any group", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const written = numbered(2, 4, 1);
  for (const id of [0n, 7n]) {
    const log = await openGroup(logs, id);
    await log.append(writeOf(entriesOf(2, 4, 1, 400 * 1024), 3));
  }
  await logs.close();
  const again = await openGroups(dir);
  for (const id of [0n, 7n]) {
    const log = await openGroup(again, id, {});
    expect(contents(log)).toEqual(written);
    expect(log.storage.initialState().hardState.commit).toBe(3n);
  }
});

test("writes after a restart survive even if all earlier entries were deleted", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const log = await openGroup(logs, 7n);
  await log.append(writeOf(entriesOf(2, 30, 1), 30));
  await log.compact(30n);
  await logs.compactFile();
  await logs.close();
  const again = await openGroups(dir);
  await (await openGroup(again, 7n)).append(writeOf(entriesOf(31, 35, 1), 35));
  await again.close();
  expect(contents(await openGroup(await openGroups(dir), 7n))).toEqual(numbered(31, 35, 1));
});

describe("compacted entries of groups", () => {
  const fill = async (dir: string, options: Partial<GroupLogsOptions>, entryBytes: number) => {
    const logs = await openGroups(dir, options);
    const groups = await Promise.all(Array.from({ length: 20 }, (_, at) => openGroup(logs, BigInt(at + 1))));
    for (let first = 2; first < 202; first += 10) {
      await Promise.all(
        groups.map((log) => log.append(writeOf(entriesOf(first, first + 9, 1, entryBytes), first + 9))),
      );
    }
    return { logs, groups };
  };

  test("are deleted together once there are enough to justify a scan", async () => {
    const dir = temporaryFolder();
    const { logs, groups } = await fill(dir, {}, 600);
    const before = logs.stats();
    expect(before.garbageKeys).toBe(0);
    await groups[0]?.compact(196n);
    expect(logs.stats()).toMatchObject({ garbageKeys: 195, usedBytes: before.usedBytes });
    await Promise.all(groups.map((log) => log.compact(196n)));
    const after = logs.stats();
    expect(after.garbageKeys).toBeLessThan(1_000);
    expect(after.usedBytes).toBeLessThan(before.usedBytes / 2);
    await logs.close();
    const again = await openGroups(dir);
    for (const { groupId } of groups) {
      expect(contents(await openGroup(again, groupId))).toEqual(numbered(197, 201, 1));
    }
  });

  test("are omitted by a file compaction, which keeps the live entries between them", async () => {
    const dir = temporaryFolder();
    const logs = await openGroups(dir);
    const left = new Map<bigint, readonly string[]>();
    // Some runs of dead entries are longer than one scan.
    const stretches = [5, 700, 5, 1, 700, 5, 1_700, 5];
    for (const [at, count] of stretches.entries()) {
      const log = await openGroup(logs, BigInt(at + 1));
      await log.append(writeOf(entriesOf(2, count + 1, 1), count + 1));
      left.set(log.groupId, count === 5 ? numbered(2, 6, 1) : []);
      if (count !== 5) await log.compact(BigInt(count + 1));
      await log.close();
    }
    expect(logs.stats().garbageKeys).toBe(3_101);
    expect(await logs.compactFile()).toBe(true);
    expect(logs.stats().garbageKeys).toBe(0);
    await logs.close();
    const again = await openGroups(dir);
    for (const [groupId, entries] of left) {
      expect(contents(await openGroup(again, groupId)), `group ${groupId}`).toEqual(entries);
    }
  });

  test("are deleted immediately when space is short", async () => {
    const space = { quotaBytes: 200_000, minFreeBytes: 0, reserveBytes: 0 };
    const { logs, groups } = await fill(temporaryFolder(), { space }, 64);
    const [log] = groups;
    if (log === undefined) throw new Error("expected at least one group");
    await vi.waitFor(() => expect(log.space.state).not.toBe("ok"), 10_000);
    await Promise.all(groups.map((each) => each.compact(201n)));
    expect(logs.stats()).toMatchObject({ garbageKeys: 0, space: "ok" });
    // The file is now almost empty, so compacting it is quick.
    expect(await logs.compactFile()).toBe(true);
  });
});

describe("damage", () => {
  test.each([
    ["an entry", "17/1 ", "checksum", "/group/2/raft/entry/2 to 20"],
    ["the membership", "node-2:4002", "checksum", "/group/2/raft/conf_state"],
  ])("damage to %s rejects only that group and names the record", async (_name, text, code, key) => {
    const dir = temporaryFolder();
    const logs = await openGroups(dir);
    for (const groupId of [0n, 1n, 2n]) {
      const addresses = MEMBERS.addresses.map((each) => ({
        ...each,
        address: `node-${groupId}:400${groupId}`,
      }));
      const log = await openGroup(logs, groupId, { bootstrap: { ...MEMBERS, addresses } });
      const term = groupId === 2n ? 1 : 3;
      await log.append(writeOf(entriesOf(2, 20, term)));
    }
    await logs.close();
    flipBit(join(dir, "raft.mdb"), text);
    const remainingRecords = () =>
      recordsIn(join(dir, "raft.mdb")).flatMap((record) =>
        readGroupKey(record.key)?.groupId === 2n ? [`${record.key.toString("hex")} ${record.value}`] : [],
      );
    const before = remainingRecords();
    expect(before).toHaveLength(3);
    const again = await openGroups(dir);
    for (const groupId of [0n, 1n])
      expect(contents(await openGroup(again, groupId))).toEqual(numbered(2, 20, 3));
    await expect(openGroup(again, 2n)).rejects.toMatchObject({ code, key });
    // The damaged group's records are kept until the group is removed.
    expect(await again.compactFile(), "the file is compacted").toBe(true);
    expect(remainingRecords()).toEqual(before);
    await expect(openGroup(again, 2n)).rejects.toMatchObject({ code, key });
    await again.removeGroup(2n);
    await again.close();
    expect((await openGroups(dir)).groupIds).toEqual([0n, 1n]);
  });

  test("damage to any live record rejects the group, but replaced runs are ignored", async () => {
    const whole = temporaryFolder();
    const logs = await openGroups(whole);
    const log = await openGroup(logs, 7n);
    await log.append(writeOf(entriesOf(2, 5, 1)));
    await log.append(writeOf(entriesOf(6, 8, 1)));
    await log.append(writeOf(entriesOf(5, 7, 2), 4, 2));
    await logs.close();
    const file = readFileSync(join(whole, "raft.mdb"));
    const outcomes: string[] = [];
    for (const { key, value } of recordsIn(join(whole, "raft.mdb"))) {
      const found = readGroupKey(key);
      if (found === undefined) continue;
      const dir = temporaryFolder();
      writeFileSync(join(dir, "raft.mdb"), damaged(file, value));
      const again = await openGroups(dir);
      const outcome = await openGroup(again, 7n).then(contents, (error: StorageFault) => error.code);
      await again.close();
      outcomes.push(`${found.kind === "entry" ? found.index : found.name}: ${outcome}`);
    }
    const intact = [...numbered(2, 4, 1), ...numbered(5, 7, 2)];
    const needed = (name: number | string) => `${name}: checksum`;
    expect(outcomes).toEqual([
      ...["/raft/conf_state", "/raft/state", 5].map(needed),
      `8: ${intact}`,
      needed(7),
    ]);
  });
});

test("a group detects a damaged key even on its last entry", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const [first, second] = [await openGroup(logs, 1n), await openGroup(logs, 2n)];
  await first.append(writeOf(entriesOf(2, 20, 1)));
  await second.append(writeOf(entriesOf(2, 20, 1)));
  await logs.close();
  // Entry 20 of group 2 is relabelled as group 3's, then as the next entry of group 1.
  const key = groupEntryKey(38, 2n, 20n);
  for (const [groupId, index] of [
    [3n, 20n],
    [1n, 21n],
  ] as const) {
    const copy = temporaryFolder();
    const bytes = readFileSync(join(dir, "raft.mdb"));
    expect(bytes.includes(key)).toBe(true);
    for (let at = bytes.indexOf(key); at >= 0; at = bytes.indexOf(key, at + 1)) {
      groupEntryKey(38, groupId, index).copy(bytes, at);
    }
    writeFileSync(join(copy, "raft.mdb"), bytes);
    const again = await openGroups(copy);
    expect(contents(await openGroup(again, 1n))).toEqual(numbered(2, 20, 1));
    await expect(openGroup(again, 2n)).rejects.toMatchObject({ code: "checksum" });
    expect(again.groupIds).toEqual([1n, 2n]);
  }
});

describe("a file with one group", () => {
  const formatOf = async (dir: string): Promise<bigint | undefined> => {
    const inspector = await LogInspector.open(dir);
    const { formatVersion } = inspector.records;
    await inspector.close();
    return formatVersion;
  };

  test("has no format for groups until a second group is added", async () => {
    const dir = temporaryFolder();
    const single = await openLog(dir, { bootstrap: MEMBERS });
    await single.append(writeOf(entriesOf(2, 20, 1)));
    await single.close();
    expect(await formatOf(dir)).toBe(3n);
    const logs = await openGroups(dir);
    expect(logs.groupIds).toEqual([0n]);
    const [first] = await Promise.all([openGroup(logs, 0n), openGroup(logs, 1n)]);
    await first.append(writeOf(entriesOf(21, 30, 1)));
    await logs.close();
    expect(await formatOf(dir)).toBe(4n);
    // The single-group API still opens group 0.
    expect(contents(await openLog(dir))).toEqual(numbered(2, 30, 1));
    const inspector = await LogInspector.open(dir);
    expect(await verifyLog(inspector)).toMatchObject({ problems: [], entries: 29, leftovers: 0 });
    await inspector.close();
  });

  test.each([
    [0n, 3n, 5n],
    [1n, 4n, 6n],
  ])(
    "gets a newer format for good once group %i has an entry with a key and a time",
    async (id, before, after) => {
      const dir = temporaryFolder();
      const formatAfter = async (change: (log: GroupLog, logs: GroupLogs) => Promise<unknown>) => {
        const logs = await openGroups(dir);
        await change(await openGroup(logs, id), logs);
        await logs.close();
        return formatOf(dir);
      };
      const append = (index: number, ...parts: Uint8Array[]) =>
        formatAfter((log) => log.append(writeOf(withContext(entriesOf(index, index, 1), ...parts))));
      expect([await append(2, TAG), await append(3, STAMP)]).toEqual([before, before]);
      expect([await append(4, TAG, STAMP), await append(5)]).toEqual([after, after]);
      expect(await formatAfter(async (_, logs) => expect(await logs.compactFile()).toBe(true))).toBe(after);
    },
  );

  test("opens intact if written by the first version, and accepts more groups", async () => {
    const dir = temporaryFolder();
    const written = new URL("old-versions/raft-010d286.mdb.gz", import.meta.url);
    writeFileSync(join(dir, "raft.mdb"), gunzipSync(readFileSync(written)));
    for (let start = 0; start < 2; start += 1) {
      const logs = await openGroups(dir);
      const log = await openGroup(logs, 0n, {});
      expect(contents(log)).toEqual([...numbered(11, 29, 1), ...numbered(30, 50, 2)]);
      expect(log.storage.initialState().hardState).toEqual(newHardState(2n, 3n, 35n));
      expect(log.membership).toEqual(MEMBERS);
      await openGroup(logs, 1n);
      await logs.close();
    }
  });

  test("lists no group before its first write", async () => {
    const dir = temporaryFolder();
    await (await openLog(dir)).close();
    const logs = await openGroups(dir);
    const log = await openGroup(logs, 0n, {});
    expect(logs.groupIds).toEqual([]);
    await log.append(snapshotAt(50));
    expect(logs.groupIds).toEqual([0n]);
  });
});

describe(`random writes by several groups during file compaction (seed ${SEED})`, () => {
  test.each(Array.from({ length: HISTORIES }, (_, nth) => SEED + nth))("history %d", async (seed) => {
    const dir = temporaryFolder();
    const random = generator(seed);
    const ids = [0n, 1n, 2n, 3n, 4n];
    let expected = new Map<bigint, readonly string[]>(ids.map((groupId) => [groupId, []]));
    let state = new Map<bigint, RandomWriter>();
    for (let start = 0; start < 4; start += 1) {
      const logs = await openGroups(dir, { cacheBytes: 0, compactFileBytes: Number.POSITIVE_INFINITY });
      const opened = await Promise.all(ids.map(async (id) => [id, await openGroup(logs, id)] as const));
      const writers = opened.map(([id, log]) => [id, new RandomWriter(log, random, state.get(id))] as const);
      for (const [nth, [id, log]] of opened.entries()) {
        const when = `group ${id} after start ${start}`;
        expect(contents(log), when).toEqual(expected.get(id));
        expect(log.storage.initialState().hardState, when).toEqual(writers[nth]?.[1].hardState);
      }
      const compacted = start % 2 === 1 ? logs.compactFile() : undefined;
      for (let nth = 0; nth < 60; nth += 1) {
        await Promise.all(writers.filter(() => random(3) > 0).map(([, writer]) => writer.write(40)));
      }
      await compacted;
      if (start === 1) {
        await Promise.all(writers.map(([, writer]) => writer.cutAll()));
        await logs.compactFile();
      }
      state = new Map(writers);
      expected = new Map(writers.map(([id, writer]) => [id, writer.expected]));
      for (const [id, log] of opened) expect(contents(log), `group ${id}`).toEqual(expected.get(id));
      await logs.close();
    }
  });
});

function flipBit(file: string, text: string): void {
  const bytes = readFileSync(file);
  for (let at = bytes.indexOf(text); at >= 0; at = bytes.indexOf(text, at + 1))
    bytes[at] = (bytes[at] ?? 0) ^ 1;
  writeFileSync(file, bytes);
}

function snapshotAt(index: number) {
  return {
    snapshot: newSnapshot(BigInt(index), 1n, newConfState({ voters: [1n] })),
    entries: [],
    hardState: newHardState(1n, 0n, BigInt(index)),
    mustSync: true,
  };
}
