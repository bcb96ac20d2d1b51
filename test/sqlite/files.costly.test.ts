// The snapshots and the files of a SqliteStateMachine.

import fs, { fstatSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { DatabaseSync, StatementSync } from "node:sqlite";
import { setImmediate as nextTurn } from "node:timers/promises";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { batchesOf } from "../../src/raft/runtime/comparison/batched-contents.js";
import { Scan } from "../../src/raft/runtime/comparison/scan.js";
import type { StateContents } from "../../src/raft/runtime/ports/state-machine.js";
import { RECORD_FORMAT } from "../../src/sqlite/sql/records.js";
import { contentsOf } from "../../src/testing/contents-of.js";
import { systemClock } from "../../src/util/system-clock.js";
import { replace } from "../cli/surroundings.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { testUnlessWindows } from "../support/windows-rules.js";
import {
  applyEntries,
  applyOn,
  bodyOf,
  chunksOf,
  clusterOf,
  command,
  entriesOf,
  expectEqualStates,
  type Machine,
  open,
  RICH,
  RICH_STEPS,
  read,
  run,
  TOPICS,
  topic,
  UNIQUE,
} from "./support.js";

const MB = 1_000_000;
const PAGE_BYTES = 4_096;
const BLOBS = "CREATE TABLE blobs (pad)";

function addMegabytes(count: number): Buffer {
  return command(`WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < ${10 * count})
    INSERT INTO blobs SELECT zeroblob(100000) FROM n`);
}

function sizeOf(dir: string): number {
  return readdirSync(dir).reduce((sum, name) => sum + statSync(join(dir, name)).size, 0);
}

function namesIn({ db }: Machine): unknown[] {
  return db
    .prepare("SELECT name FROM topics")
    .all()
    .map(({ name }) => name);
}

async function withTopic(name: string, migrations = [TOPICS], dir?: string): Promise<Machine> {
  const machine = open(migrations, dir);
  await applyOn(machine, command(topic(name)));
  return machine;
}

function withGarbageAt(marker: string, bytes: Buffer): Buffer {
  const start = Math.floor(bytes.lastIndexOf(marker) / PAGE_BYTES) * PAGE_BYTES;
  return bytes.fill(0x77, start, start + PAGE_BYTES);
}

test("a snapshot keeps types, rowids, triggers, counters and full-text indexes", async () => {
  await using cluster = await clusterOf([RICH]);
  const leader = await cluster.leader();
  for (const step of RICH_STEPS.toSpliced(2, 1)) await run(leader, step);
  await leader.compact();
  const late = await cluster.add();
  await run(leader, [
    "UPDATE t SET value = value / 2 WHERE name = 'one apple'",
    "INSERT INTO t (name) VALUES ('red apple')",
  ]);
  expect(await read(late, "SELECT rowid, value FROM t", true)).toEqual([
    { rowid: 1n, value: 2n },
    { rowid: 3n, value: 9007199254740993n },
    { rowid: 4n, value: null },
  ]);
  expect(await read(late, "SELECT * FROM words WHERE words MATCH 'apple'")).toHaveLength(2);
  await expectEqualStates(cluster.nodes);
});

describe("a restore", () => {
  test("leaves reads, snapshots and comparisons at the old state until it ends", async () => {
    const dir = temporaryFolder();
    const body = await bodyOf((await withTopic("new")).snapshot());
    const target = await withTopic("old", [TOPICS], dir);
    const [pinned, listing] = [await target.snapshot(), target.contents()];
    async function* slowly(): AsyncGenerator<Uint8Array> {
      yield body.subarray(0, 100);
      expect(namesIn(target)).toEqual(["old"]);
      yield body.subarray(100);
    }
    await target.restore(9n, slowly());
    expect([namesIn(target), target.appliedIndex, target.durableIndex]).toEqual([["new"], 9n, 9n]);
    expect([...(await listing.records)]).toContainEqual(["topics/1", '1,"old"']);
    listing.release?.();
    expect((await bodyOf(pinned)).includes("old")).toBe(true);
    await target.close();
    expect(readdirSync(dir).toSorted()).toEqual(["lock", expect.stringMatching(/^state-\d+\.db$/)]);
  });

  test("removes the former file only when its views are closed, so that this thread does not free its space", async () => {
    const dir = temporaryFolder();
    const body = await bodyOf((await withTopic("new")).snapshot());
    const target = await withTopic("old", [TOPICS], dir);
    const pinned = await target.snapshot();
    await target.restore(9n, chunksOf(body));
    expect(readdirSync(dir)).toContain("state-1.db");
    pinned.release();
    await expect.poll(() => readdirSync(dir).filter((name) => name.startsWith("state-1"))).toEqual([]);
  });

  function plainDatabase(): Uint8Array {
    using db = new DatabaseSync(":memory:");
    db.exec(TOPICS);
    return db.serialize();
  }

  const FOREIGN = "not one of a SqliteStateMachine";
  test.for<[string, () => Promise<Uint8Array | string> | Uint8Array | string, string]>([
    ["no bytes", () => "", FOREIGN],
    ["the JSON of a state in memory", () => '[["a",1]]', FOREIGN],
    ["a database of another program", plainDatabase, FOREIGN],
    [
      "other migrations",
      async () => bodyOf((await withTopic("a", [`${TOPICS}; ${BLOBS}`])).snapshot()),
      "migration 1 differs",
    ],
    ["rows of another table", () => '{"table":"queues","row":{"id":1}}\n', "do not fit the first migration"],
    [
      "a program's own table formats",
      () => '{"table":"formats","row":{"id":1}}\n',
      "do not fit the first migration",
    ],
    [
      "half a database",
      async () => (await bodyOf((await withTopic("a")).snapshot())).subarray(0, 2 * PAGE_BYTES),
      "is damaged",
    ],
  ])("refuses a snapshot with %s, and keeps the state", async ([, makeBody, message]) => {
    const target = await withTopic("old");
    await expect(target.restore(9n, chunksOf(await makeBody()))).rejects.toThrow(message);
    await applyOn(target, command(topic("next")));
    expect([namesIn(target), target.appliedIndex]).toEqual([["old", "next"], 2n]);
  });

  test("converts rows of JSON into a table with a full-text index, which the migration has filled", async () => {
    const target = open([
      `CREATE TABLE notes (text); CREATE VIRTUAL TABLE find USING fts5(text, content = notes);
       CREATE TRIGGER added AFTER INSERT ON notes BEGIN INSERT INTO find (rowid, text) VALUES (new.rowid, new.text); END;
       CREATE TRIGGER removed AFTER DELETE ON notes BEGIN INSERT INTO find (find, rowid, text) VALUES ('delete', old.rowid, old.text); END;
       INSERT INTO notes VALUES ('seed')`,
    ]);
    await target.restore(9n, chunksOf('{"table":"notes","row":{"text":"moved"}}\n'));
    expect(target.db.prepare("SELECT text FROM find('moved OR seed')").all()).toEqual([{ text: "moved" }]);
  });

  test("converts rows of JSON, keeps their integers, and makes up no time for a column that they lack", async () => {
    const line = (row: object): string => `${JSON.stringify({ table: "settings", row })}\n`;
    const target = open(["CREATE TABLE settings (value, at DEFAULT CURRENT_TIMESTAMP)"]);
    await expect(target.restore(9n, chunksOf(line({ value: 5 })))).rejects.toThrow("has no time");
    await target.restore(9n, chunksOf(line({ value: 5, at: null }), line({ value: 0.5, at: null })));
    const types = target.db.prepare("SELECT typeof(value) AS type FROM settings").all();
    expect(types).toEqual([{ type: "integer" }, { type: "real" }]);
  });
});

test("a second machine is refused, and removes nothing, until the first is closed", async () => {
  const dir = temporaryFolder();
  const first = await withTopic("a", [TOPICS], dir);
  const body = await bodyOf(await first.snapshot());
  async function* withSecondOpener(): AsyncGenerator<Uint8Array> {
    yield body.subarray(0, 100);
    expect(() => open([TOPICS], dir)).toThrow(expect.objectContaining({ code: "locked" }));
    yield body.subarray(100);
  }
  await first.restore(9n, withSecondOpener());
  await first.close();
  expect(() => open([`${TOPICS};`], dir)).toThrow(/migration/);
  expect(namesIn(open([TOPICS], dir))).toEqual(["a"]);
});

describe("damage", () => {
  async function damagedMachine(): Promise<{ machine: Machine; failures: Error[] }> {
    const dir = temporaryFolder();
    await (await withTopic("marker", [TOPICS], dir)).close();
    const file = join(dir, "state-1.db");
    writeFileSync(file, withGarbageAt("marker", readFileSync(file)));
    const machine = open([TOPICS], dir);
    const failures: Error[] = [];
    machine.watchStateFailure((error) => failures.push(error));
    return { machine, failures };
  }

  const CORRUPT = { name: "StorageFault", code: "corrupt" };

  test("that a command finds is a fault of the storage, even if the handler catches it", async () => {
    const { machine } = await damagedMachine();
    await expect(applyOn(machine, command(topic("b"), { swallows: true }))).rejects.toMatchObject(CORRUPT);
  });

  test.for([
    ["a read", async (machine: Machine) => namesIn(machine)],
    ["a snapshot", (machine: Machine) => bodyOf(machine.snapshot())],
  ] as const)("that %s finds stops the node", async ([, use]) => {
    const { machine, failures } = await damagedMachine();
    await expect(use(machine)).rejects.toMatchObject(CORRUPT);
    expect(failures).toMatchObject([CORRUPT]);
  });

  test.for<[string, (body: Buffer) => Buffer]>([
    ["a page of garbage", (body) => withGarbageAt("marker", body)],
    [
      "an index that lacks a row",
      (body) => body.fill("x", body.lastIndexOf("marker"), body.lastIndexOf("marker") + 1),
    ],
    ["a missing page", (body) => body.subarray(0, -PAGE_BYTES)],
  ])("is found where a snapshot is received: %s", async ([, damage]) => {
    const migrations = [`${TOPICS}; ${UNIQUE}`];
    const body = await bodyOf((await withTopic("marker", migrations)).snapshot());
    const receiver = open(migrations);
    expect(await receiver.findSnapshotDamage(chunksOf(body))).toBeUndefined();
    expect(await receiver.findSnapshotDamage(chunksOf(damage(body)))).toEqual(expect.any(String));
  });

  test("is not suspected in a generated column that fails for an older row", async () => {
    const machine = await withTopic("no JSON", [
      TOPICS,
      "ALTER TABLE topics ADD rack TEXT AS (name ->> 'rack')",
    ]);
    expect(await applyOn(machine, machine.commandFormats.allow(2))).toEqual([""]);
    const body = await bodyOf(machine.snapshot());
    expect(await machine.findSnapshotDamage(chunksOf(body))).toBeUndefined();
    expect(await machine.findSnapshotDamage(chunksOf(withGarbageAt("no JSON", body)))).toBeDefined();
  });

  test("is not suspected in a CHECK that has held only at the command's time", async () => {
    const machine = open(["CREATE TABLE t (a CHECK (a = unixepoch()))"]);
    expect(await applyOn(machine, command("INSERT INTO t VALUES (unixepoch())"))).toEqual(["[]"]);
    expect(await machine.findSnapshotDamage(chunksOf(await bodyOf(machine.snapshot())))).toBeUndefined();
  });
});

test("a folder of the guide's earlier store.ts is refused", () => {
  const dir = temporaryFolder();
  new DatabaseSync(join(dir, "state.db")).close();
  expect(() => open([TOPICS], dir)).toThrow("save a backup with that program");
});

testUnlessWindows("a start flushes the names that it has created, or that a kill has left", async () => {
  const top = temporaryFolder();
  const dir = join(top, "node", "state");
  const flushed: number[] = [];
  replace(fs, "fsyncSync", (descriptor: number) => flushed.push(fstatSync(descriptor).ino));
  const unflushedOf = (folders: string[]): string[] =>
    folders.filter((folder) => !flushed.includes(statSync(folder).ino));
  await open([TOPICS], dir).close();
  expect(unflushedOf([top, dirname(dir)])).toEqual([]);
  flushed.length = 0;
  open([TOPICS], dir);
  expect(unflushedOf([dirname(dir), dir])).toEqual([]);
});

test("the flush follows in the background, and the write-ahead log stays bounded", async () => {
  const dir = temporaryFolder();
  const machine = open([BLOBS], dir);
  let largest = 0;
  for (let round = 0; round < 60; round += 1) {
    await applyOn(machine, command("DELETE FROM blobs"), addMegabytes(1));
    expect(machine.durableIndex).toBeLessThan(machine.appliedIndex);
    largest = Math.max(largest, sizeOf(dir));
  }
  expect(largest).toBeLessThan(25 * MB);
  await expect.poll(() => machine.durableIndex).toBe(machine.appliedIndex);
});

test("a write-ahead log that fills slowly is cut, so that no command reads its old pages to overwrite them", async () => {
  const dir = temporaryFolder();
  const machine = open([BLOBS], dir);
  const now = vi.spyOn(performance, "now").mockReturnValue(0);
  onTestFinished(() => now.mockRestore());
  const logAfter = async (megabytes: number): Promise<number> => {
    await applyOn(machine, addMegabytes(megabytes));
    return statSync(join(dir, "state-1.db-wal")).size;
  };
  await logAfter(18);
  expect(await logAfter(1)).toBeGreaterThan(18 * MB);
  now.mockReturnValue(60_000);
  expect(await logAfter(1)).toBeLessThan(2 * MB);
});

test("a command does not start the write-ahead log anew on this thread after a snapshot has copied it", async () => {
  const machine = open([BLOBS]);
  await applyOn(machine, addMegabytes(1));
  const first = await machine.snapshot();
  await applyOn(machine, addMegabytes(35));
  await bodyOf(first);
  const second = await machine.snapshot();
  const entries = entriesOf(machine, [addMegabytes(1)]);
  const applying = machine.apply(entries, machine.appliedIndex + 1n);
  expect(applying).toBeInstanceOf(Promise);
  await applying;
  second.release();
});

test.for(["fts5(name, content = '', columnsize = 0)", "fts4(name, content='')"])(
  "a state is compared although its table %s cannot list its rows",
  async (table) => {
    const machine = await withTopic("a", [`${TOPICS}; CREATE VIRTUAL TABLE words USING ${table}`]);
    await applyOn(machine, command("INSERT INTO words (rowid, name) VALUES (1, 'a')"));
    expect((await contentsOf(machine)).get("topics/1")).toBe('1,"a"');
  },
);

test("a large state is compared from a copy, which is then removed", async () => {
  const dir = temporaryFolder();
  const machine = open([BLOBS], dir);
  await applyOn(machine, addMegabytes(18));
  const listing = contentsOf(machine);
  await applyOn(machine, command("DELETE FROM blobs"));
  expect((await listing).size).toBeGreaterThan(180);
  await machine.close();
  expect(readdirSync(dir).toSorted()).toEqual(["lock", expect.stringMatching(/^state-\d+\.db$/)]);
});

test("the main thread reads no row of a large state for a comparison, and gets the same digest", async () => {
  const machine = open([BLOBS]);
  await applyOn(machine, addMegabytes(18));
  const digestOf = (contents: StateContents): Promise<unknown> => new Scan(systemClock, contents, []).run();
  const iterate = vi.spyOn(StatementSync.prototype, "iterate");
  onTestFinished(() => iterate.mockRestore());
  const digest = await digestOf(machine.contents());
  expect(iterate).not.toHaveBeenCalled();
  expect(digest).toEqual(await digestOf({ format: RECORD_FORMAT, records: await contentsOf(machine) }));
});

test("a copy of a large listing can be released unread", async () => {
  const dir = temporaryFolder();
  const machine = open([BLOBS], dir);
  await applyOn(machine, addMegabytes(18));
  const copy = { ...machine.contents() };
  copy.release?.();
  await machine.close();
  await nextTurn();
  await expect(copy.records).rejects.toThrow();
});

test("a listing that the machine's close has cut short fails, and leaves no file", async () => {
  const dir = temporaryFolder();
  const machine = open([BLOBS], dir);
  await applyOn(machine, addMegabytes(18));
  const batches = batchesOf(machine.contents())?.[Symbol.asyncIterator]();
  await batches?.next();
  await machine.close();
  await expect(batches?.next()).rejects.toThrow("closed");
  expect(readdirSync(dir).toSorted()).toEqual(["lock", "state-1.db"]);
});

test.for([
  ["notes_content", "fts5(text, content = notes_content)"],
  ["NOTES_Content", "fts5(text, content = 'NOTES_Content')"],
  ["notes_docsize", "fts5(text, content = notes_docsize, columnsize = 0)"],
  ["notes_content", "fts4(content='notes_content')"],
])("the table %s is compared beside %s, but no inner table is", async ([name, definition]) => {
  const machine = await withTopic("a", [
    `${TOPICS}; CREATE TABLE ${name} (text, hidden); INSERT INTO ${name} VALUES ('a', 5);
     CREATE VIRTUAL TABLE notes USING ${definition}; CREATE VIRTUAL TABLE words USING fts5(text)`,
  ]);
  const contents = await contentsOf(machine);
  expect(contents.get(`${name}/1`)).toBe('"a",5');
  const keys = [...contents.keys()].filter((key) => /(notes|words)_/i.test(String(key)));
  expect(keys).toEqual([`table ${name}`, `${name}/1`]);
});

test("compactFile shrinks the files between commands, and renumbers no row", async () => {
  const dir = temporaryFolder();
  const [machine, twin] = [open([BLOBS], dir), open([BLOBS])];
  const applyOnBoth = async (bytes: Buffer): Promise<void> => {
    const entries = entriesOf(machine, [bytes]);
    for (const each of [machine, twin]) await applyEntries(each, entries);
  };
  await applyOnBoth(addMegabytes(20));
  await applyOnBoth(command("DELETE FROM blobs WHERE rowid % 50 != 0"));
  expect(sizeOf(dir)).toBeGreaterThan(20 * MB);
  const pinned = await machine.snapshot();
  const compacting = machine.compactFile();
  pinned.release();
  for (let round = 0; round < 5; round += 1)
    await applyOnBoth(command("INSERT INTO blobs VALUES (random())"));
  await compacting;
  expect(sizeOf(dir)).toBeLessThan(MB);
  expect(await contentsOf(machine)).toEqual(await contentsOf(twin));
});
