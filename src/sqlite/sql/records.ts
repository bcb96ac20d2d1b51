// Lists a state for the comparison between nodes. Equal states can have different files, so it lists the schema and the rows.

import type { DatabaseSync, SQLOutputValue } from "node:sqlite";
import type { ContentRecord } from "../../raft/runtime/ports/state-machine.js";
import { asBuffer } from "../../util/bytes.js";
import { hasResultCode } from "./errors.js";
import { lookalikesOf, quoted, type Table, tablesOf } from "./tables.js";

/** Change it with the way in which the records are listed. */
export const RECORD_FORMAT = "sqlite 1";

const SCHEMA = `SELECT type, name, sql, name IN (SELECT name FROM pragma_table_list WHERE type = 'shadow') AS shadow
  FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*'`;

export function* recordsOf(db: DatabaseSync): Generator<ContentRecord> {
  const lookalikes = lookalikesOf(db);
  for (const { type, name, sql, shadow } of db.prepare(SCHEMA).all()) {
    const isInner = shadow === 1 && !lookalikes.some((table) => table.name === name);
    if (!isInner) yield [`${type} ${name}`, String(sql)];
  }
  for (const table of [...tablesOf(db), ...lookalikes]) {
    try {
      yield* rowsOf(db, table);
    } catch (error) {
      // A full-text table without content may be unable to list its rows.
      if (!table.isVirtual || !hasResultCode(error, "ERROR")) throw error;
    }
  }
}

function* rowsOf(db: DatabaseSync, { name, hasRowid }: Table): Generator<ContentRecord> {
  // This list has no generated columns, whose expressions might fail.
  const columns = db.prepare("SELECT name, pk FROM pragma_table_info(?) ORDER BY cid").all(name);
  const namesOf = (some: typeof columns): string[] => some.map((column) => quoted(String(column["name"])));
  const key = hasRowid ? ["_rowid_"] : namesOf(columns.filter(({ pk }) => pk !== 0));
  const selected = [...key, ...namesOf(columns)].map((column, position) => `${column} AS c${position}`);
  const statement = db.prepare(`SELECT ${selected.join()} FROM ${quoted(name)}`);
  statement.setReadBigInts(true);
  for (const row of statement.iterate()) {
    const values = Object.values(row).map(shown);
    yield [`${name}/${values.slice(0, key.length).join()}`, values.slice(key.length).join()];
  }
}

/** A real has an exponent, so that 5.0 differs from 5. SQLite's own text for it differs between its versions. */
function shown(value: SQLOutputValue): string {
  if (typeof value === "string") return JSON.stringify(value);
  if (typeof value === "number") return value.toExponential();
  return ArrayBuffer.isView(value) ? `<${asBuffer(value).toString("base64")}>` : String(value);
}
