// The schema of a SqliteStateMachine changes only through the log.

import { expect, test } from "vitest";
import { encodeEntry } from "../../src/sqlite/entries.js";
import { contentsOf } from "../../src/testing/contents-of.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import {
  applyEntries,
  applyOn,
  clusterOf,
  command,
  entriesOf,
  expectEqualStates,
  open,
  RICH,
  read,
  rejectionCode,
  run,
  TOPICS,
  topic,
  UNIQUE,
} from "./support.js";

const RACKS = "CREATE TABLE racks (name)";

test("a new cluster can be read before its first write, and runs its first migration once", async () => {
  await using cluster = await clusterOf([`${TOPICS}; ${topic("default")}`]);
  expect(await read(await cluster.leader(), "SELECT name FROM topics")).toEqual([{ name: "default" }]);
  await run(await cluster.leader(), "DELETE FROM topics");
  cluster.crash(2);
  expect(await read(await cluster.restart(2), "SELECT * FROM topics")).toEqual([]);
});

test("a node that has failed at the first command equals one that has never seen it, once that is skipped", async () => {
  const migrations = [
    `${RICH}; CREATE VIEW names AS SELECT name FROM t; INSERT INTO t (name) VALUES ('default');
     CREATE TABLE notes_content (text); CREATE VIRTUAL TABLE notes USING fts5(text, content = notes_content)`,
  ];
  const dir = temporaryFolder();
  const failed = open([`${migrations[0]}; CREATE TABLE mistaken (id)`], dir);
  await failed.apply([], 1n);
  await expect(applyOn(failed, command("SELECT * FROM missing"))).rejects.toThrow("no such table");
  await failed.close();

  const [restarted, other] = [open(migrations, dir), open(migrations)];
  expect(restarted.appliedIndex).toBe(1n);
  for (const machine of [restarted, other]) await machine.apply([], 2n);
  const entries = entriesOf(restarted, [command("INSERT INTO t (name) VALUES ('next')")]);
  for (const machine of [restarted, other]) await applyEntries(machine, entries);
  expect(await contentsOf(restarted)).toEqual(await contentsOf(other));
});

test("a node that joins later has the unique index of a migration", async () => {
  await using cluster = await clusterOf([TOPICS, UNIQUE]);
  const leader = await cluster.leader();
  await leader.formats.require(2);
  await run(leader, topic("orders"));
  await leader.compact();
  await cluster.add();
  expect(await rejectionCode(run(leader, topic("orders")))).toBe("alreadyExists");
  await expectEqualStates(cluster.nodes);
});

test("a migration gives every node the same time and random values", async () => {
  const fill =
    "ALTER TABLE topics ADD COLUMN token; UPDATE topics SET token = unixepoch('subsec') || hex(randomblob(8))";
  await using cluster = await clusterOf([TOPICS, fill]);
  const leader = await cluster.leader();
  await run(leader, [topic("a"), topic("b")]);
  await leader.formats.require(2);
  expect(await read(leader, "SELECT DISTINCT token FROM topics")).toHaveLength(2);
  await expectEqualStates(cluster.nodes);
});

test("an edited migration changes no replica, and keeps its release from starting on that state", async () => {
  const [original, edited] = [
    [TOPICS, RACKS],
    [TOPICS.replace("TEXT", "TEXT UNIQUE"), "CREATE TABLE zones (name)"],
  ];
  const dir = temporaryFolder();
  const [leader, other] = [open(original), open(edited, dir)];
  const entries = entriesOf(leader, [
    command(topic("a")),
    command(topic("a")),
    leader.commandFormats.allow(2),
  ]);
  expect(await applyEntries(other, entries)).toEqual(await applyEntries(leader, entries));
  expect(await contentsOf(other)).toEqual(await contentsOf(leader));
  await other.close();
  expect(() => open(edited, dir)).toThrow(/migration 1 differs.*name TEXT\)$/s);
  expect(open([TOPICS.replaceAll(" ", "\n  "), RACKS], dir).appliedIndex).toBe(3n);
});

test("a migration that fails on the data is rejected, and succeeds once the data is corrected", async () => {
  await using cluster = await clusterOf([TOPICS, `${RACKS}; ${UNIQUE}`], [TOPICS]);
  const addRack = () => run(cluster.node(1), "INSERT INTO racks VALUES ('a')", { format: 2 });
  await run(await cluster.leader(), [topic("a"), topic("a")]);
  await expect((await cluster.upgrade(1)).formats.require(2)).rejects.toMatchObject({
    reason: "unsupported",
  });
  for (const id of [2, 3]) await cluster.upgrade(id);

  await expect(cluster.node(1).formats.require(2)).rejects.toThrow(/migration 2 has failed: UNIQUE/);
  await expect(read(cluster.node(1), "SELECT * FROM racks")).rejects.toThrow("no such table");
  await run(await cluster.downgrade(2), "DELETE FROM topics WHERE id = 2");
  await cluster.upgrade(2);
  await expect(addRack()).rejects.toMatchObject({ code: "invalidArgument", outcome: "notApplied" });

  await cluster.node(1).formats.require(2);
  await addRack();
  await expectEqualStates(cluster.nodes);
});

test("a migration that calls a forbidden function only for real rows is rejected", async () => {
  await using cluster = await clusterOf([TOPICS, "UPDATE topics SET name = sqlite_version()"]);
  const leader = await cluster.leader();
  await run(leader, topic("a"));
  await expect(leader.formats.require(2)).rejects.toThrow("sqlite_version() differs between nodes");
  expect(await run(leader, "SELECT name FROM topics")).toEqual([{ name: "a" }]);
});

test.for([
  [
    "a message about syntax",
    "CREATE TABLE a (b CHECK (b = 'syntax error')); INSERT INTO a SELECT name FROM topics",
  ],
  ["a malformed search", "CREATE VIRTUAL TABLE a USING fts5(b); SELECT * FROM topics, a WHERE a MATCH name"],
  ["the highest rowid", "UPDATE topics SET id = 0x7fffffffffffffff"],
] as const)("a migration in which the data causes %s is rejected", async ([, migration]) => {
  const machine = open([TOPICS, migration]);
  await applyOn(machine, command(topic("a.b")));
  const [result] = await applyOn(machine, machine.commandFormats.allow(2));
  expect(result).toContain("migration 2 has failed");
  expect([machine.commandFormats.allowed, machine.appliedIndex]).toEqual([1, 2n]);
});

test.for(["SELECT newer_function()", "NEWER SYNTAX"])(
  "a node whose SQLite does not know the leader's %s stops instead of rejecting the migration",
  async (sql) => {
    const machine = open([TOPICS, RACKS]);
    await applyOn(machine, command(topic("a")));
    const data = encodeEntry(Buffer.from(machine.commandFormats.allow(2)), [[2, sql]]);
    const applying = applyEntries(machine, [{ index: 2n, term: 1n, data }]);
    await expect(applying).rejects.toThrow("migration 2 has failed");
  },
);

test("an old release applies nothing after the entry that allows a newer format", async () => {
  const [leader, old] = [open([TOPICS, UNIQUE]), open([TOPICS])];
  await applyEntries(
    old,
    entriesOf(leader, [command(topic("a")), leader.commandFormats.allow(2), command(topic("b"))]),
  );
  expect([old.appliedIndex, old.commandFormats.allowed]).toEqual([2n, 2]);
});

test("a batch may allow a format twice, between other commands", async () => {
  const machine = open([TOPICS, UNIQUE]);
  const allow = machine.commandFormats.allow(2);
  const count = command("SELECT count(*) AS n FROM topics");
  const results = await applyOn(machine, command(topic("a")), allow, command(topic("a")), allow, count);
  expect(results).toEqual(["[]", "", expect.stringContaining("alreadyExists"), "", '[{"n":1}]']);
});

test("the leader holds back a new command while its own migration runs, and reads see the old schema", async () => {
  const leader = open([TOPICS, RACKS]);
  await applyOn(leader, command(topic("a")));
  const migrating = applyOn(leader, leader.commandFormats.allow(2));
  const evaluate = () =>
    leader.evaluate(command([], { format: 2 }), { index: 3n, term: 1n, maxBytes: 1_000 });
  const waiting = evaluate();
  expect(waiting).toBeInstanceOf(Promise);
  expect(() => leader.db.prepare("SELECT * FROM racks").all()).toThrow("no such table");
  await Promise.all([waiting, migrating]);
  expect(evaluate()).toBeInstanceOf(Uint8Array);
  expect(leader.db.prepare("SELECT * FROM racks").all()).toEqual([]);
});

test("a migration that rebuilds a table keeps the rows that refer to it, and may leave no orphan", async () => {
  const parts = "CREATE TABLE parts (topic REFERENCES topics ON DELETE CASCADE)";
  const rebuild = `
    PRAGMA foreign_keys = OFF;
    CREATE TABLE rebuilt (id INTEGER PRIMARY KEY, name TEXT NOT NULL);
    INSERT INTO rebuilt SELECT * FROM topics;
    DROP TABLE topics;
    ALTER TABLE rebuilt RENAME TO topics`;
  await using cluster = await clusterOf([`${TOPICS}; ${parts}`, rebuild, "DELETE FROM topics"]);
  const leader = await cluster.leader();
  await run(leader, [topic("a"), "INSERT INTO parts VALUES (1)"]);
  await leader.formats.require(2);
  await expect(leader.formats.require(3)).rejects.toThrow(/migration 3 has failed: a row of parts/);
  expect(await read(leader, "SELECT * FROM parts")).toHaveLength(1);
  await run(leader, "DELETE FROM topics");
  expect(await read(leader, "SELECT * FROM parts")).toEqual([]);
});

test.for([
  "CREATE TABEL a (b)",
  "COMMIT",
  "BEGIN",
  "SAVEPOINT a",
  "ATTACH ':memory:' AS b",
  "PRAGMA case_sensitive_like = 1",
  "VACUUM",
  "DROP TABLE raft_state",
  "CREATE VIRTUAL TABLE s USING dbstat",
  "CREATE TABLE a AS SELECT * FROM pragma_page_count",
  "CREATE INDEX i ON topics (date(name))",
  "CREATE TABLE a AS SELECT sqlite_version()",
])("the migration %s is refused at the start", (sql) => {
  expect(() => open([TOPICS, sql])).toThrow("migration 2 has failed");
});
