// Keeps the highest rowid out of all tables. Once a table has it, SQLite picks new ones at random, or reports a full disk.

import type { DatabaseSync } from "node:sqlite";
import { quoted, tablesOf } from "./tables.js";

export const ROWID_RULE = "a rowid must be below 2^63 - 1";
const IS_LAST = "_rowid_ = 0x7fffffffffffffff";

/** Lets each statement of this connection fail that gives the rowid to a row of an ordinary table. */
export function refuseLastRowid(db: DatabaseSync): void {
  for (const { name, isVirtual, hasRowid } of tablesOf(db)) {
    if (isVirtual || !hasRowid || name === "sqlite_sequence") continue;
    for (const event of ["INSERT", "UPDATE"]) {
      db.exec(`CREATE TEMP TRIGGER ${quoted(`${event} ${name}`)} AFTER ${event} ON main.${quoted(name)}
        WHEN new.${IS_LAST} BEGIN SELECT RAISE(ABORT, '${ROWID_RULE}'); END`);
    }
  }
}

/**
 * Returns a function that tells whether a table has the rowid. It serves where no trigger can.
 * @param types of the tables to search. A virtual table keeps its rows in those of the type `shadow`.
 */
export function lastRowidFinder(db: DatabaseSync, ...types: readonly ("table" | "shadow")[]): () => boolean {
  const tables = db.prepare(
    "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = ? AND NOT wr",
  );
  const searches = types
    .flatMap((type) => tables.all(type))
    .map(({ name }) => db.prepare(`SELECT 1 FROM main.${quoted(String(name))} WHERE ${IS_LAST}`));
  return () => searches.some((search) => search.get() !== undefined);
}
