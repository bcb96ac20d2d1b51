// What a command or a read of a SqliteStateMachine may do, and that it has the same outcome on every node.

import { existsSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { SILENT } from "../../src/raft/runtime/options.js";
import { type SqlDatabase, type SqliteState, SqliteStateMachine } from "../../src/sqlite.js";
import { contentsOf } from "../../src/testing/contents-of.js";
import { simulate, stateMachineContract, testCluster } from "../../src/testing.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import {
  applyEntries,
  applyOn,
  clusterOf,
  command,
  entriesOf,
  expectEqualStates,
  LEADER_TIME,
  MISTAKABLE_BYTES,
  open,
  program,
  RICH,
  RICH_STEPS,
  read,
  rejectionCode,
  release,
  run,
  type Script,
  type Step,
  TOPICS,
  topic,
  UNIQUE,
} from "./support.js";

const STRICT = `
  CREATE TABLE u (id INTEGER PRIMARY KEY AUTOINCREMENT, name UNIQUE, age CHECK (age > 0));
  CREATE TABLE r (name UNIQUE ON CONFLICT ROLLBACK);
  CREATE TABLE f (name UNIQUE ON CONFLICT FAIL);
  CREATE TABLE child (parent REFERENCES u);
  CREATE TRIGGER never BEFORE INSERT ON r WHEN new.name = 'no' BEGIN SELECT RAISE(ROLLBACK, 'never'); END;
  CREATE VIRTUAL TABLE words USING fts5(name);
  CREATE TABLE marks (name);
  CREATE TABLE v (version DEFAULT (sqlite_version()))`;
const MARK = "INSERT INTO marks VALUES (1)";

describe("the contract of a state machine holds without a compare function", () => {
  const steps = [...RICH_STEPS, "INSERT OR ROLLBACK INTO t (name) VALUES ('big')", "UPDATE t SET value = 7"];
  const commands = steps.map((step) => command(step));
  const cases = stateMachineContract((dir) => release([RICH])({ dir }), commands);
  // Stepping through `apply` takes most of the time, and the tests of the guides do that already.
  for (const { name, run } of cases) if (!name.includes("crash during apply")) test(name, run);
});

describe("the contract runs a migration before the first command that needs it", () => {
  const migrations = [TOPICS, "", "ALTER TABLE topics ADD COLUMN owner"];
  const setOwner = "UPDATE topics SET owner = 'me'";
  function check(...commands: Buffer[]): Promise<void> {
    const all = [command(topic("a")), ...commands, command(topic("b")), command(topic("c"))];
    const cases = stateMachineContract((dir) => release(migrations)({ dir }), all);
    const { run } = cases.find(({ name }) => name.includes("in any batches")) ?? expect.fail("no such case");
    return run();
  }

  test("so a new command finds its column", async () => {
    await expect(check(command(setOwner, { format: 3 }))).resolves.toBeUndefined();
  });

  test("and no earlier, so an old command that needs the column fails", async () => {
    const checked = check(command(setOwner), command(setOwner, { format: 3 }));
    await expect(checked).rejects.toThrow("no such column: owner");
  });
});

describe("a rejection", () => {
  const REFUSED: readonly (readonly [Step, string])[] = [
    ["INSERT INTO u (name) VALUES ('a')", "alreadyExists"],
    ["INSERT INTO r VALUES ('a')", "alreadyExists"],
    ["INSERT INTO f VALUES ('b'), ('a')", "alreadyExists"],
    ["INSERT INTO r VALUES ('no')", "failedPrecondition"],
    ["UPDATE u SET age = -1", "failedPrecondition"],
    ["INSERT INTO child VALUES (9)", "failedPrecondition"],
    [{ sql: "INSERT INTO child VALUES (9) RETURNING *", by: "get" }, "failedPrecondition"],
    ["INSERT INTO u (id) VALUES (9223372036854775807)", "failedPrecondition"],
    ["UPDATE u SET id = 9223372036854775807", "failedPrecondition"],
    ["INSERT INTO u (id) VALUES ('x')", "invalidArgument"],
    ["SELECT json('{')", "invalidArgument"],
    ["SELECT abs(-9223372036854775807 - 1)", "invalidArgument"],
    ["SELECT zeroblob(2000000000)", "invalidArgument"],
    ["SELECT randomblob(2000000000)", "invalidArgument"],
    ["SELECT 9007199254740993", "invalidArgument"],
    [`SELECT * FROM words WHERE words MATCH '"'`, "invalidArgument"],
    [{ sql: "SELECT ?, ?", values: [[1], 2] }, "invalidArgument"],
    [{ sql: "SELECT ?, ?", values: [1, { a: 1 }] }, "invalidArgument"],
    [{ sql: "SELECT ?", values: [{ a: 1 }] }, "invalidArgument"],
    ["SELECT datetime('now', 'localtime')", "invalidArgument"],
  ];

  async function strictCluster() {
    const cluster = await clusterOf([STRICT]);
    const leader = await cluster.leader();
    const follower = cluster.nodes.find(({ id }) => id !== leader.id) ?? expect.fail();
    await run(leader, [
      "INSERT INTO u VALUES (1, 'a', 1)",
      "INSERT INTO r VALUES ('a')",
      "INSERT INTO f VALUES ('a')",
    ]);
    return { cluster, leader, follower, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
  }

  test("by a constraint or a bad value undoes its command, and reaches a caller on a follower", async () => {
    await using nodes = await strictCluster();
    for (const [step, code] of REFUSED) {
      const writing = run(nodes.follower, [MARK, "INSERT INTO words VALUES ('lost')", step]);
      expect(await rejectionCode(writing), JSON.stringify(step)).toBe(code);
    }
    const left =
      "SELECT name FROM marks UNION ALL SELECT name FROM words('lost') UNION ALL SELECT name FROM f";
    expect(await read(nodes.follower, left)).toEqual([{ name: "a" }]);
    await expectEqualStates(nodes.cluster.nodes);
  });

  test("by reject undoes its command, whether it is thrown, returned or only created", async () => {
    await using nodes = await strictCluster();
    for (const ending of ["throws", "returns", "forgets"] as const)
      expect(await rejectionCode(run(nodes.follower, MARK, { ending }))).toBe("busy");
    expect(await read(nodes.follower, "SELECT * FROM marks")).toEqual([]);
  });

  test("is repeated with its details for a retry with the same key", async () => {
    await using nodes = await strictCluster();
    for (const node of [nodes.leader, nodes.follower]) {
      const writing = node.write(command(MARK, { ending: "throws" }), { idempotencyKey: "k" });
      await expect(writing).rejects.toMatchObject({
        code: "busy",
        message: "try later",
        details: { seconds: 3 },
      });
    }
  });

  test("can be caught by the handler, unless it has undone the transaction", async () => {
    await using nodes = await strictCluster();
    const caught = ["INSERT INTO u (name) VALUES ('a')", "SELECT 1 AS a"];
    expect(await run(nodes.leader, caught, { swallows: true })).toEqual([{ a: 1 }]);
    const undone = run(nodes.leader, ["INSERT INTO r VALUES ('a')", MARK], { swallows: true });
    expect(await rejectionCode(undone)).toBe("alreadyExists");
    expect(await read(nodes.leader, "SELECT * FROM marks")).toEqual([]);
  });

  test("is not mistaken for a result with the same first bytes", async () => {
    await using nodes = await strictCluster();
    const { result } = await nodes.follower.write(command(MARK, { ending: "bytes" }));
    expect(result).toEqual(MISTAKABLE_BYTES);
  });
});

test("a command at which parse throws stays out of the log", async () => {
  await using cluster = await clusterOf([TOPICS]);
  const refusal = { name: "RaftNodeError", code: "invalidArgument", outcome: "notApplied" };
  for (const node of cluster.nodes) await expect(node.write("nonsense")).rejects.toMatchObject(refusal);
});

test.for([
  { timing: "IMMEDIATE", conflict: "ROLLBACK", children: 0 },
  { timing: "IMMEDIATE", conflict: "ABORT", children: 0 },
  { timing: "DEFERRED", conflict: "ROLLBACK", children: 1 },
  { timing: "DEFERRED", conflict: "ABORT", children: 1 },
])(
  "results do not depend on batches or restarts, with $timing foreign keys and ON CONFLICT $conflict",
  async ({ timing, conflict, children }) => {
    const migrations = [
      STRICT.replace("REFERENCES u", `$& DEFERRABLE INITIALLY ${timing}`).replaceAll("ROLLBACK", conflict),
    ];
    const scripts: readonly (Step | Step[])[] = [
      "INSERT INTO child VALUES (7)",
      "INSERT INTO u VALUES (7, 'a', 1)",
      { sql: "INSERT OR IGNORE INTO u VALUES (7, 'a', 1)", by: "run" },
      "INSERT INTO r VALUES ('a'), ('b')",
      "SELECT last_insert_rowid(), changes(), random() / 65536",
      "INSERT INTO r VALUES ('a')",
      ["INSERT INTO child VALUES (8)", "INSERT INTO u VALUES (8, 'b', 1)"],
      "INSERT INTO r VALUES ('no')",
      "SELECT count(*) AS n FROM child",
    ];
    const whole = open(migrations);
    const entries = entriesOf(
      whole,
      scripts.map((steps) => command(steps)),
    );
    const results = await applyEntries(whole, entries);
    const dir = temporaryFolder();
    const singly: string[] = [];
    for (const entry of entries) {
      await using machine = open(migrations, dir);
      singly.push(...(await applyEntries(machine, [entry])));
    }
    expect(singly).toEqual(results);
    expect(results.at(-1)).toBe(`[{"n":${children}}]`);
    expect(await contentsOf(open(migrations, dir))).toEqual(await contentsOf(whole));
  },
);

test("whole numbers and booleans are bound as integers, and undefined as NULL", async () => {
  const types = {
    sql: "SELECT typeof(?) AS a, typeof(?) AS b, ? AS c, ? AS d",
    values: [5, 5.5, true, "(undefined)"],
  };
  const named = { sql: "SELECT CAST(:a AS TEXT) AS a, ? AS b", values: [{ a: 5 }, false] };
  expect(await applyOn(open([TOPICS]), command(types), command(named))).toEqual([
    '[{"a":"integer","b":"real","c":1,"d":null}]',
    '[{"a":"5","b":0}]',
  ]);
});

test("SQL that could differ between nodes stops the node and stores nothing, even if the handler catches the error", async () => {
  const machine = open([STRICT]);
  await applyOn(machine, command("SELECT 1"));
  const before = await contentsOf(machine);
  const file = join(temporaryFolder(), "other.db");
  const transactions = [
    "BEGIN",
    "/* a */ commit",
    "END",
    "ROLLBACK",
    "SAVEPOINT a",
    "RELEASE command",
    "SELECT 1; COMMIT",
  ];
  const schema = [
    "CREATE TEMP TABLE a (b)",
    "CREATE TABLE a (b)",
    "DROP TABLE r",
    "ANALYZE",
    "SELECT nothing FROM u",
  ];
  const files = [
    `ATTACH '${file}' AS a`,
    `VACUUM INTO '${file}'`,
    "SELECT count(*) FROM dbstat",
    "DELETE FROM raft_state",
  ];
  const pragmas = [
    "PRAGMA data_version",
    "PRAGMA foreign_keys = OFF",
    "EXPLAIN SELECT 1",
    "SELECT * FROM pragma_page_count",
  ];
  const calls = [
    "total_changes()",
    "sqlite_version()",
    "sqlite_source_id()",
    "fts5_source_id()",
    "sqlite_compileoption_get(1)",
  ];
  const functions = [...calls.map((call) => `SELECT ${call}`), "INSERT INTO v DEFAULT VALUES"];
  for (const step of [...transactions, ...schema, ...files, ...pragmas, ...functions]) {
    for (const swallows of [false, true])
      await expect(applyOn(machine, command([MARK, step], { swallows })), step).rejects.toMatchObject({
        index: 2n,
      });
  }
  expect([await contentsOf(machine), machine.appliedIndex, existsSync(file)]).toEqual([before, 1n, false]);
});

describe("a mistake of the program is named", () => {
  function openWith(overrides: object): SqliteStateMachine<Script> {
    const state: SqliteState<Script> = { ...program([TOPICS]), ...overrides };
    return new SqliteStateMachine(temporaryFolder(), state);
  }

  test.for([
    [{ migrations: [] }, /must have migrations/],
    [{ migrations: TOPICS }, /must have migrations/],
    [{ parse: undefined }, /must have the method parse/],
    [{ migrations: [TOPICS, UNIQUE], formatOf: undefined }, /must have the method formatOf/],
  ] as const)("at the start, in case %$", ([overrides, message]) => {
    expect(() => openWith(overrides)).toThrow(message);
  });

  test.for([
    ["an async apply", { apply: async () => "late" }, /must synchronously return/],
    ["an async parse", { parse: async () => ({ steps: [] }) }, /parse must be synchronous/],
    ["a formatOf without a result", { formatOf: () => undefined }, /formatOf must return an integer/],
  ] as const)("at the first command: %s", async ([, overrides, message]) => {
    await using machine = openWith(overrides);
    await expect(async () => applyOn(machine, command([]))).rejects.toThrow(message);
  });

  test("if a handler reads through the machine, which would miss the earlier commands of its batch", async () => {
    await using machine: SqliteStateMachine<Script> = openWith({
      apply: () => void machine.db.prepare("SELECT 1").get(),
    });
    await expect(applyOn(machine, command([]))).rejects.toThrow("must use the db that apply receives");
  });

  test("if it uses the db of a command afterwards", async () => {
    const kept: SqlDatabase[] = [];
    await using machine = openWith({ apply: (db: SqlDatabase) => void kept.push(db) });
    await applyOn(machine, command([]));
    expect(() => kept[0]?.prepare(topic("late")).run()).toThrow("only until apply returns");
  });
});

describe("the time and random values", () => {
  test("are the leader's in every spelling", async () => {
    const spellings = [
      "CURRENT_TIMESTAMP",
      "datetime()",
      "datetime('NoW')",
      "datetime(x'6e6f77')",
      "datetime('now' || char(0) || 'x')",
      "strftime('%F %T')",
      "datetime(julianday())",
      "CURRENT_DATE || ' ' || CURRENT_TIME",
      "datetime(unixepoch('SUBSEC'), 'unixepoch')",
      "datetime('2020-01-01', timediff('now', '2020-01-01'))",
      "datetime('2020-01-01', timediff('subsec', '2020-01-01'))",
    ];
    const commands = spellings.map((spelling) => command(`SELECT ${spelling} AS at`));
    const results = await applyOn(open([TOPICS]), command([], { ending: "now" }), ...commands);
    expect(results).toEqual([`${LEADER_TIME}`, ...spellings.map(() => '[{"at":"2031-05-06 07:08:09"}]')]);
  });

  test("leave other uses of the date functions unchanged", async () => {
    const sql =
      "SELECT date('2024-02-28', '+1 day') AS a, typeof(unixepoch(0)) AS b, date(NULL) AS c, strftime('now') AS d";
    expect(await applyOn(open([TOPICS]), command(sql))).toEqual([
      '[{"a":"2024-02-29","b":"integer","c":null,"d":"now"}]',
    ]);
  });

  test("are equal on all nodes in defaults and triggers, and differ between commands and draws", async () => {
    await using cluster = await clusterOf([RICH]);
    const leader = await cluster.leader();
    await Promise.all(
      ["('a'), ('b')", "('c')", "('d')"].map((names) => run(leader, `INSERT INTO t (name) VALUES ${names}`)),
    );
    await expectEqualStates(cluster.nodes);
    const counts =
      "SELECT (SELECT count(DISTINCT token) FROM t) AS tokens, count(DISTINCT dice) AS dice FROM log";
    expect(await read(leader, counts)).toEqual([{ tokens: 4, dice: 4 }]);
  });

  test("are repeated by the seed of simulate, which passes through an upgrade", async () => {
    async function drawsOf(seed: number): Promise<unknown[]> {
      const draws: unknown[] = [];
      await simulate({
        machine: release([TOPICS, `${UNIQUE}; ALTER TABLE topics ADD COLUMN rack`]),
        upgradeFrom: release([TOPICS]),
        seeds: [seed],
        steps: 5,
        async workload({ node, random }) {
          // The simulator takes and restores snapshots for each command.
          if (random.int(1, 6) > 1) return;
          if (node.machine.commandFormats.newest > 1) await node.formats.require(2).catch(() => {});
          const drawn = "SELECT hex(randomblob(8)), unixepoch('subsec')";
          draws.push(await run(node, [topic(`n${random.int(1, 99)}`), drawn]));
        },
      });
      return draws;
    }
    const draws = await drawsOf(1);
    expect(draws.length).toBeGreaterThan(2);
    expect(await drawsOf(1)).toEqual(draws);
  });
});

describe("a read", () => {
  test("cannot write, before or after the first command", async () => {
    await using cluster = await clusterOf([TOPICS]);
    const leader = await cluster.leader();
    const writes = [topic("x"), `WITH a AS (SELECT 1) ${topic("x")}`, "CREATE TEMP TABLE topics (a)"];
    for (const count of [1, 2]) {
      for (const sql of [...writes, "BEGIN", "PRAGMA query_only = OFF", "ATTACH ':memory:' AS a"])
        await expect(read(leader, sql), sql).rejects.toThrow(/only a command|readonly/);
      await run(leader, topic("a"));
      expect(await read(leader, "SELECT * FROM topics")).toHaveLength(count);
    }
  });

  test("of the first row does not keep later reads at an old state", async () => {
    const machine = open([TOPICS]);
    await applyOn(machine, command([topic("a"), topic("b")]));
    machine.db.prepare("SELECT * FROM topics").get();
    await applyOn(machine, command(topic("c")));
    expect(machine.db.prepare("SELECT id FROM topics").all()).toHaveLength(3);
  });

  test("takes a statement with comments", () => {
    expect(open([TOPICS]).db.prepare(" /* ä */ SELECT 'ö;--' AS a; -- end").get()).toEqual({ a: "ö;--" });
  });
});

test.for([
  ["another text for a real, as two versions of SQLite give", "'[0.30000000000000004]'", "'[0.3]'"],
  ["a real in place of an integer", "5", "5.0"],
  ["a blob in place of a text", "'a'", "x'61'"],
])("the nodes find a replica that has %s", async ([, usual, other]) => {
  await using cluster = await testCluster({
    logger: SILENT,
    machine: ({ id, dir }) =>
      new SqliteStateMachine(dir, {
        ...program(["CREATE TABLE t (value)"]),
        apply: (db) => void db.prepare(`INSERT INTO t VALUES (${id === 3n ? other : usual})`).run(),
      }),
  });
  await cluster.node(1).write(command([]));
  await cluster.tick(200);
  expect(cluster.nodes.map(({ raft }) => raft.status().agreement?.quarantined)).toEqual([false, false, true]);
});
