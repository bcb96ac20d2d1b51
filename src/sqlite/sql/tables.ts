// The tables of a state: our own two, those that differ between nodes, and those of the program.

import type { DatabaseSync } from "node:sqlite";

/** It spells RAFT, and marks a file as ours. */
export const APPLICATION_ID = 0x52414654;
/** Writes one page, and changes nothing. */
export const SMALLEST_WRITE = `PRAGMA application_id = ${APPLICATION_ID}`;
/** It must come first in a new file. A VACUUM could not shrink the file instead, because it renumbers rows. */
export const SHRINKABLE = "PRAGMA auto_vacuum = INCREMENTAL";

export const OWN_TABLES = `
  CREATE TABLE IF NOT EXISTS raft_state (id INTEGER PRIMARY KEY, applied INTEGER NOT NULL, format INTEGER NOT NULL);
  CREATE TABLE IF NOT EXISTS raft_migrations (format INTEGER PRIMARY KEY, sql TEXT NOT NULL);
  INSERT OR IGNORE INTO raft_state VALUES (0, 0, 0);
  ${SMALLEST_WRITE}`;
/** Takes the applied index and the format. */
export const STORE_POSITION = "REPLACE INTO raft_state VALUES (0, ?, ?)";

export const IS_OWN_TABLE = /^raft_(state|migrations)$/i;
/** These show how a node's file is laid out. ALTER TABLE reads `pragma_quick_check`. */
export const IS_LOCAL_TABLE = /^(dbstat|sqlite_dbpage|pragma_(?!quick_check$).*)$/i;

export interface Table {
  readonly name: string;
  readonly isVirtual: boolean;
  readonly hasRowid: boolean;
}

export function quoted(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

/** Lists the program's tables and `sqlite_sequence`. The inner tables of FTS5 and R*Tree depend on the version, and are left out. */
export function tablesOf(db: DatabaseSync): Table[] {
  const tables = `SELECT name, type, wr FROM pragma_table_list WHERE schema = 'main' AND type IN ('table', 'virtual')
    AND name != 'sqlite_schema' AND name NOT GLOB 'sqlite_stat*'`;
  return db
    .prepare(tables)
    .all()
    .map(({ name, type, wr }) => ({ name: String(name), isVirtual: type === "virtual", hasRowid: wr === 0 }))
    .filter(({ name }) => !IS_OWN_TABLE.test(name));
}

/** Returns the first column of the first row. */
export function numberOf(db: DatabaseSync, sql: string): number {
  return Number(Object.values(db.prepare(sql).get() ?? {})[0]);
}
