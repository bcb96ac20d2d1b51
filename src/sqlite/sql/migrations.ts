// Changes the schema, on a connection of its own. Whatever a migration leaves in a connection thus ends with it, on every node.

import { constants, type DatabaseSync } from "node:sqlite";
import { messageOf } from "../../util/thrown.js";
import { openForWriting } from "./connect.js";
import { codesOf, hasResultCode, isDamage, isLocalFailure } from "./errors.js";
import { replaceFunctions, type Stamp, TRIAL_STAMP } from "./functions.js";
import { lastRowidFinder, ROWID_RULE } from "./last-rowid.js";
import {
  IS_LOCAL_TABLE,
  IS_OWN_TABLE,
  numberOf,
  OWN_TABLES,
  quoted,
  STORE_POSITION,
  tablesOf,
} from "./tables.js";

const FORBIDDEN_ACTIONS = [constants.SQLITE_TRANSACTION, constants.SQLITE_SAVEPOINT, constants.SQLITE_ATTACH];
/** Tools that generate migrations write the first two. SQLite itself runs the others. */
const ALLOWED_PRAGMAS =
  /^(foreign_keys|defer_foreign_keys|foreign_key_check|quick_check|data_version|page_size)$/i;
/**
 * Only a node whose SQLite is older than the leader's fails like this, because the leader has tried the migration at its start. The
 * same words may appear later in a message that data has caused.
 */
const UNKNOWN_SQL = /^(near ".*": syntax error|no such (function|module): )/s;

export type Migration = readonly [format: number, sql: string];

/** The migrations of a log entry. */
export interface MigrationRequest {
  readonly migrations: readonly Migration[];
  readonly stamp: Stamp | undefined;
  /** It is stored with the migrations, if they are all that the entry does. */
  readonly index?: bigint;
}

/**
 * Runs the migrations that the file lacks, in one transaction.
 * @returns why they have failed on the data, as they do on every node, or undefined if they have succeeded
 * @throws if they fail only on this node
 */
export function migrateFile(
  file: string,
  { migrations, stamp, index }: MigrationRequest,
): string | undefined {
  using db = beginMigrations(file);
  let format: number;
  try {
    format = migrate(db, migrations, stamp);
  } catch (error) {
    if (isDamage(error) || isLocalFailure(error) || isUnknownSql(error)) throw error;
    return messageOf(error);
  }
  if (index !== undefined) db.prepare(STORE_POSITION).run(index, format);
  db.exec("COMMIT");
  return undefined;
}

/**
 * Undoes a first migration whose command was not completed. That command may be skipped, and the other nodes then run the migration
 * with the time and the random values of the next one.
 */
export function undoUnfinishedMigration(db: DatabaseSync): void {
  if (numberOf(db, "SELECT count(*) FROM raft_state, raft_migrations WHERE raft_state.format = 0") === 0)
    return;
  db.exec("PRAGMA foreign_keys = OFF; BEGIN IMMEDIATE; DELETE FROM raft_migrations");
  for (const { name } of db.prepare("SELECT name FROM sqlite_schema WHERE type = 'view'").all())
    db.exec(`DROP VIEW ${quoted(String(name))}`);
  // SQLite protects a table of the program that is named like an inner one of a virtual table.
  db.enableDefensive(false);
  for (const { name, isVirtual } of tablesOf(db)) if (isVirtual) db.exec(`DROP TABLE ${quoted(name)}`);
  for (const { name } of db
    .prepare("SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT GLOB 'sqlite_*'")
    .all())
    if (!IS_OWN_TABLE.test(String(name))) db.exec(`DROP TABLE ${quoted(String(name))}`);
  db.exec("COMMIT");
}

/** Runs the migrations on an empty database in memory, and returns its bytes. @throws if one fails */
export function tryOut(migrations: readonly Migration[]): Uint8Array {
  using db = beginMigrations(":memory:");
  db.exec(OWN_TABLES);
  migrate(db, migrations, TRIAL_STAMP);
  db.exec("COMMIT");
  return db.serialize();
}

/** Runs those that the database lacks, within the caller's transaction. Returns the number that it then has. */
export function migrate(
  db: DatabaseSync,
  migrations: readonly Migration[],
  stamp: Stamp | undefined,
): number {
  let count = numberOf(db, "SELECT count(*) FROM raft_migrations");
  replaceFunctions(db)(stamp);
  for (const [format, sql] of migrations) {
    if (format !== count + 1) continue;
    try {
      db.prepare("INSERT INTO raft_migrations VALUES (?, ?)").run(format, sql);
      runGuarded(db, sql);
      requireNoOrphans(db);
      if (lastRowidFinder(db, "table", "shadow")()) throw new Error(ROWID_RULE);
    } catch (cause) {
      const rule = hasResultCode(cause, "AUTH") ? ". It may have no transaction, PRAGMA or ATTACH" : "";
      const error = new Error(`migration ${format} has failed: ${messageOf(cause)}${rule}`, { cause });
      throw Object.assign(error, codesOf(cause));
    }
    count = format;
  }
  return count;
}

/** An edit cannot make replicas differ, because the log has the text. But the program would rely on a schema that it does not have. */
export function requireSameMigrations(db: DatabaseSync, migrations: readonly Migration[]): void {
  const withoutSpaces = (sql: string): string => sql.replaceAll(/\s+/g, "");
  const select = db.prepare("SELECT sql FROM raft_migrations WHERE format = ?");
  for (const [format, sql] of migrations) {
    const stored = select.get(format)?.["sql"];
    if (typeof stored !== "string" || withoutSpaces(stored) === withoutSpaces(sql)) continue;
    throw new Error(
      `migration ${format} differs from the one that this data has run, so the data is another program's, or the migration was ` +
        `edited. In that case, append a new one, and change this one back to:\n${stored}`,
    );
  }
}

function isUnknownSql(error: unknown): boolean {
  return hasResultCode(error, "ERROR") && error instanceof Error && UNKNOWN_SQL.test(messageOf(error.cause));
}

/** With foreign keys on, dropping a table in order to rebuild it would delete the rows that refer to it. */
function beginMigrations(file: string): DatabaseSync {
  const db = openForWriting(file);
  db.exec("PRAGMA foreign_keys = OFF; BEGIN IMMEDIATE");
  return db;
}

function runGuarded(db: DatabaseSync, sql: string): void {
  db.setAuthorizer((action, first, second) =>
    isForbidden(action, first ?? "", second ?? "") ? constants.SQLITE_DENY : constants.SQLITE_OK,
  );
  try {
    db.exec(sql);
  } finally {
    db.setAuthorizer(null);
  }
}

function isForbidden(action: number, first: string, second: string): boolean {
  if (action === constants.SQLITE_READ) return IS_LOCAL_TABLE.test(first);
  if (action === constants.SQLITE_PRAGMA) return !ALLOWED_PRAGMAS.test(first);
  if (action === constants.SQLITE_ANALYZE) return false;
  if (action === constants.SQLITE_CREATE_VTABLE) return IS_LOCAL_TABLE.test(second);
  return FORBIDDEN_ACTIONS.includes(action) || IS_OWN_TABLE.test(first) || IS_OWN_TABLE.test(second);
}

function requireNoOrphans(db: DatabaseSync): void {
  const orphan = db.prepare('SELECT "table", parent FROM pragma_foreign_key_check').get();
  if (orphan === undefined) return;
  throw new Error(`a row of ${orphan["table"]} refers to a row that ${orphan["parent"]} lacks`);
}
