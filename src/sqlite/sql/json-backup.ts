// Reads a snapshot that has one line of JSON for each row, as those of the `store.ts` in the guide of 0.15.0 have.

import { open } from "node:fs/promises";
import { DatabaseSync } from "node:sqlite";
import { messageOf } from "../../util/thrown.js";
import { codesOf } from "./errors.js";
import { replaceFunctions, TRIAL_STAMP } from "./functions.js";
import { type Migration, migrate } from "./migrations.js";
import { boundValue, StatementCache } from "./statements.js";
import { OWN_TABLES, quoted, SHRINKABLE, tablesOf } from "./tables.js";

export const JSON_BACKUP_START = '{"table":';

interface Line {
  readonly table: string;
  readonly row: Readonly<Record<string, unknown>>;
}

/** Creates `file` with the first of the migrations and the rows of `source`. It does not flush. */
export async function convertJsonBackup(
  source: string,
  file: string,
  migrations: readonly Migration[],
): Promise<void> {
  using db = new DatabaseSync(file, { enableForeignKeyConstraints: false });
  db.exec(`${SHRINKABLE}; PRAGMA synchronous = OFF; BEGIN; ${OWN_TABLES}`);
  migrate(db, migrations.slice(0, 1), TRIAL_STAMP);
  // The backup has the rows that the migration inserts, unless they were deleted since.
  // Virtual tables come last, because a trigger may delete from a full-text index, which fails if the row is gone from there.
  const tables = tablesOf(db).toSorted((a, b) => Number(a.isVirtual) - Number(b.isVirtual));
  for (const { name } of tables) db.exec(`DELETE FROM ${quoted(name)}`);
  // Each node converts the backup by itself, so no default may read the time.
  replaceFunctions(db);
  try {
    await insertRows(db, source);
  } catch (cause) {
    const problem = `the rows of the snapshot do not fit the first migration: ${messageOf(cause)}`;
    throw Object.assign(new Error(problem, { cause }), codesOf(cause));
  }
  db.exec("UPDATE raft_state SET format = 1; COMMIT");
}

async function insertRows(db: DatabaseSync, source: string): Promise<void> {
  const inserts = new StatementCache(db);
  const hasFormats = tablesOf(db).some(({ name }) => name === "formats");
  await using file = await open(source);
  for await (const line of file.readLines({ autoClose: false })) {
    const { table, row }: Line = JSON.parse(line);
    // `store.ts` has kept its command formats there.
    if (table === "formats" && !hasFormats && Object.keys(row).join() === "format") continue;
    const columns = Object.keys(row).map(quoted);
    const sql = `INSERT INTO ${quoted(table)} (${columns.join()}) VALUES (${columns.map(() => "?").join()})`;
    inserts.get(sql).statement.run(...Object.values(row).map(boundValue));
  }
}
