// Commands whose outcome SQLite or Node.js would leave to chance, or to what a connection has run before.

import { expect, test } from "vitest";
import { applyOn, command, open, TOPICS } from "./support.js";

test.for(["fts5(a, b)", "fts4(a, b)", "rtree(id, a, b)"])(
  "the highest rowid, after which SQLite picks random ones, is rejected in a table %s",
  async (table) => {
    const key = table.startsWith("rtree") ? "id" : "rowid";
    const machine = open([`CREATE VIRTUAL TABLE t USING ${table}`]);
    const [highest, next] = await applyOn(
      machine,
      command(`INSERT INTO t (${key}, a, b) VALUES (0x7fffffffffffffff, 1, 2)`),
      command(["INSERT INTO t (a, b) VALUES (1, 2)", `SELECT ${key} AS id FROM t`]),
    );
    expect(highest).toContain("a rowid must be below");
    expect(next).toBe('[{"id":1}]');
  },
);

test("a statement with an ambiguous parameter is rejected each time, as on a node that has restarted", async () => {
  const ambiguous = command({ sql: "INSERT INTO topics VALUES (:a, $a)", values: [{ a: 1 }] });
  const [first, second] = await applyOn(open([TOPICS]), ambiguous, ambiguous);
  expect(first).toContain("invalidArgument");
  expect(second).toBe(first);
});
