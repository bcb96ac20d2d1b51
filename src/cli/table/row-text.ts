// The keys and rows of a table on a command line and in the output.

import { describeConflict } from "../../database/engine/indexes/conflicting-row.js";
import {
  parseJsonText,
  requireExactNumbers,
  storedToJsonText,
} from "../../database/protocol/values/json-text.js";
import { keyText, parseKey } from "../../database/tables/key-text.js";
import { encodeKey } from "../../database/tables/table-keys.js";
import type { WriteRowsResponse } from "../../gen/raftnode/tables_pb.js";
import { messageOf } from "../../util/thrown.js";
import { usage } from "../exit-status.js";

export const KEY_HELP = `a string, or JSON: 12 is a number, 12n a bigint, '"12"' a string, '["eu",7]' a tuple`;

const STARTS_AS_JSON = /^\s*["[{]/;
/** Copies of shared objects could take a larger row beyond the default limit of an entry. */
const MAX_BYTES_WITH_COPIES = 1.25 * 1024 * 1024;

/** Returns the JSON text of a stored value, for an export or an import. */
export function rowValueText(stored: string): string {
  return storedToJsonText(stored, { keepsReferences: Buffer.byteLength(stored) > MAX_BYTES_WITH_COPIES });
}

/** Returns one row as a line of JSON. Both arguments are JSON texts, each with tags and references of its own. */
export function rowLine(key: string, value: string): string {
  return `{"key":${key},"value":${value}}`;
}

/** Returns the JSON text of a key as people type it. */
export function shownKey(key: string): string {
  return keyText(parseJsonText(key));
}

/** Says why a unique index has refused a row. */
export function shownViolation(table: string, { uniqueIndex, otherKey }: WriteRowsResponse): string {
  return describeConflict(table, uniqueIndex, otherKey === "" ? undefined : parseJsonText(otherKey));
}

/** @throws CommandError if the argument is not a key */
export function parseKeyArgument(text: string): unknown {
  const value = parseKeyNotation(text);
  const key = typeof value === "boolean" || value === null ? text : value;
  asUsage(`the key ${text} is invalid`, () => encodeKey(key));
  return key;
}

/** Reads a key, or the values of an index. @throws CommandError */
export function parseKeyNotation(text: string): unknown {
  const value = text === "" ? text : parseKey(text);
  if (typeof value !== "string") asUsage(`the key ${text} is invalid`, () => requireExactNumbers(text));
  // A shell removes the quotes of `["eu",7]`, and the rest must not be taken for a string.
  if (value !== text || !STARTS_AS_JSON.test(text)) return value;
  throw usage(
    `the key ${text} is not valid JSON: quote it for the shell, as in '["eu",7]', or as '${JSON.stringify(text)}' if it is a string`,
  );
}

/** Turns the error of a parser into a usage error. */
export function asUsage<Result>(problem: string, parse: () => Result): Result {
  try {
    return parse();
  } catch (error) {
    throw usage(`${problem}: ${messageOf(error)}`);
  }
}
