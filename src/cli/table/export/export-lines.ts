// Turns the records of a table into the lines of an export.

import { toJsonText } from "../../../database/protocol/values/json-text.js";
import type { StateRecord } from "../../../database/records.js";
import { tablePrefix } from "../../../database/tables/table.js";
import { decodeKey } from "../../../database/tables/table-keys.js";
import { printableText } from "../../printable.js";
import { rowLine, rowValueText } from "../row-text.js";

/** Each line ends with a line break. Control characters are escaped in a file too, because `cat` would show them. */
export function exportLines(table: string, records: readonly StateRecord[]): string {
  const keyAt = tablePrefix(table).length;
  const lines = records.map(
    ([key, value]) => `${rowLine(toJsonText(decodeKey(key, keyAt)), rowValueText(value))}\n`,
  );
  return printableText(lines.join(""));
}
