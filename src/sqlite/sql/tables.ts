// The tables of a state: our own, those that differ between nodes, and those of the program.

import { DatabaseSync } from "node:sqlite";
import { hasResultCode } from "./errors.js";

/** It spells RAFT, and marks a file as ours. */
export const APPLICATION_ID = 0x52414654;
/** Writes one page, and changes nothing. */
export const SMALLEST_WRITE = `PRAGMA application_id = ${APPLICATION_ID}`;
/** It must come first in a new file. A VACUUM could not shrink the file instead, because it renumbers rows. */
export const SHRINKABLE = "PRAGMA auto_vacuum = INCREMENTAL";

export const OWN_TABLES = `
  CREATE TABLE IF NOT EXISTS raft_state (id INTEGER PRIMARY KEY, applied INTEGER NOT NULL, format INTEGER NOT NULL);
  CREATE TABLE IF NOT EXISTS raft_migrations (format INTEGER PRIMARY KEY, sql TEXT NOT NULL);
  CREATE TABLE IF NOT EXISTS raft_move (applied INTEGER PRIMARY KEY);
  INSERT OR IGNORE INTO raft_state VALUES (0, 0, 0);
  ${SMALLEST_WRITE}`;
/** Takes the applied index and the format. */
export const STORE_POSITION = "REPLACE INTO raft_state VALUES (0, ?, ?)";

export const IS_OWN_TABLE = /^raft_(state|migrations|move)$/i;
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

/**
 * Lists the program's tables that `tablesOf` misses, because SQLite tells an inner table by its name alone. A full-text table may lack
 * two of its own, and so leave their names to the program, as for its external content.
 */
export function lookalikesOf(db: DatabaseSync): Table[] {
  const candidates = `SELECT list.name, list.wr, owner.sql FROM pragma_table_list AS list JOIN sqlite_schema AS owner
    ON list.name COLLATE NOCASE IN (owner.name || '_content', owner.name || '_docsize')
    WHERE list.schema = 'main' AND list.type = 'shadow' AND owner.type = 'table'`;
  return db
    .prepare(candidates)
    .all()
    .filter(({ name, sql }) => !mayCreate(String(sql), String(name)))
    .map(({ name, wr }) => ({ name: String(name), isVirtual: false, hasRowid: wr === 0 }));
}

/** Whether the definition of a virtual table creates an inner table of this name. */
function mayCreate(definition: string, name: string): boolean {
  using db = new DatabaseSync(":memory:");
  try {
    db.exec(definition);
  } catch (error) {
    // FTS4 can take its columns from its external content, which this database lacks.
    if (hasResultCode(error, "ERROR")) return !/_content$/i.test(name);
    throw error;
  }
  return db.prepare("SELECT 1 FROM sqlite_schema WHERE name = ? COLLATE NOCASE").get(name) !== undefined;
}

/** Returns the first column of the first row. */
export function numberOf(db: DatabaseSync, sql: string): number {
  return Number(Object.values(db.prepare(sql).get() ?? {})[0]);
}
