// Reads a row in the format of `table export`, which users also write with SQL.

import { fromJson } from "../../../database/protocol/values/json-text.js";
import { isObject } from "../../../database/protocol/values/object-kinds.js";
import { endOfString } from "../../../util/json.js";
import { BadInput } from "./bad-input.js";
import { type Fields, namesOf } from "./exact-json.js";
import { KEYED_BY_NAME_ADVICE, looksKeyedByName } from "./other-formats.js";

/** Returns the key and the value. @throws BadInput, or SyntaxError if a tag is malformed */
export function exportedRow(fields: Fields): readonly [key: unknown, value: unknown] {
  const { key, value } = fields;
  if (key === undefined || value === undefined || Object.keys(fields).length !== 2) {
    const advice = looksKeyedByName(fields)
      ? KEYED_BY_NAME_ADVICE
      : "for other JSON, name the field of the key with --key";
    throw new BadInput(
      `a row of \`table export\` has only the fields "key" and "value", but this one has ${namesOf(fields)}: ${advice}`,
    );
  }
  joinBase64Lines(value);
  return [fromJson(key), fromJson(value)];
}

/** `export` writes no white space between tokens, while the JSON functions of PostgreSQL and MySQL do. @param row is valid JSON */
export function isWrittenByExport(row: string): boolean {
  const tokens = /["\s]/g;
  for (let match = tokens.exec(row); match !== null; match = tokens.exec(row)) {
    if (match[0] !== '"') return false;
    tokens.lastIndex = endOfString(row, match.index);
  }
  return row.startsWith('{"key":');
}

/** PostgreSQL and MySQL break base64 into lines. */
function joinBase64Lines(json: unknown): void {
  for (const pending = [json]; pending.length > 0;) {
    const item = pending.pop();
    if (!isObject(item)) continue;
    const isBytes = "$" in item && (item.$ === "bytes" || item.$ === "buffer");
    if (isBytes && "v" in item && typeof item.v === "string") item.v = item.v.replace(/\r?\n/g, "");
    for (const inner of Object.values(item)) if (isObject(inner)) pending.push(inner);
  }
}
