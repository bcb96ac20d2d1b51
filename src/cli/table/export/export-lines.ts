// Turns the records of a table into the lines of an export.

import type { StateRecord } from "../../../machine/records.js";
import { tablePrefix } from "../../../machine/tables/table.js";
import { decodeKey } from "../../../machine/tables/table-keys.js";
import { toJsonText } from "../../../protocol/values/json-text.js";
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
