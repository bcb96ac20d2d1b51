// Writes the keys of tables, maps and objects as text that people can type, and reads them back. The notation is JSON with bigints,
// as in `["orders",7n]`. A string needs no quotes unless it could be taken for something else.

import { escapeInvisible } from "../../util/visible-text.js";
import { decodeValue, encodeValue } from "../protocol/values/plain-data.js";
import { tablePrefix } from "./table.js";
import { decodeKey } from "./table-keys.js";

const PLAIN_STRING = /^[\p{L}\p{N}_/][\p{L}\p{N}_/.:@-]*$/u;
const STORED_BIGINT = /\{"\$":"bigint","v":"(-?\d+)"\}/g;
const STRING_OR_BIGINT = /"(?:\\.|[^"\\])*"?|(?<!\d)(-?\d+)n/g;

export function keyText(key: unknown): string {
  if (typeof key === "string" && PLAIN_STRING.test(key) && parseKey(key) === key) return key;
  return escapeInvisible(encodeValue(key).replace(STORED_BIGINT, "$1n"));
}

/** Returns the text of a row's key, given the key of its record. */
export function rowName(table: string, recordKey: string): string {
  return keyText(decodeKey(recordKey, tablePrefix(table).length));
}

export function parseKey(text: string): unknown {
  const stored = text.replace(STRING_OR_BIGINT, (match, digits: string | undefined) =>
    digits === undefined ? match : encodeValue(BigInt(digits)),
  );
  try {
    return decodeValue(stored);
  } catch {
    return text;
  }
}
