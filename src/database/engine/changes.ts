// Decodes a log entry of a database for the change feed. It needs no definition, because any release may have written the entry.

import type { WritesEntry } from "../ledger/writes-entry.js";
import { decodeValue } from "../protocol/values/plain-data.js";
import { RecordKind } from "../records.js";
import { decodeKey } from "../tables/table-keys.js";
import { isUpkeep } from "./upkeep/commands.js";

export interface Row {
  readonly table: string;
  readonly key: unknown;
  readonly deleted: boolean;
  readonly value: unknown;
}

/** Returns the fields of a `Change`, apart from its index and time. */
export function changeOf({ command: { name, payload }, outcome, changes }: WritesEntry): object {
  const input = decodeValue(payload.toString());
  const rows = rowsOf(changes);
  if (isUpkeep(name)) return { command: undefined, ...Object(input), rows };
  return { command: name, input, result: decodeValue(outcome.slice(1)), rows };
}

export function rowsOf(changes: WritesEntry["changes"]): Row[] {
  const rows: Row[] = [];
  for (const [key, text] of changes) {
    if (key[0] !== RecordKind.table) continue;
    const nameEnd = key.indexOf("\0");
    const table = key.slice(RecordKind.table.length, nameEnd);
    rows.push({
      table,
      key: decodeKey(key, nameEnd + 1),
      deleted: text === undefined,
      value: decodeValue(text ?? ""),
    });
  }
  return rows;
}
