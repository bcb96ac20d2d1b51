// Finds the key of a table that a person means. Tables do not record the type of their keys, and people type `7` for "7" and 7n.

import { parseKey } from "../tables/key-text.js";
import type { RecordTable } from "../tables/table.js";
import { encodeKey } from "../tables/table-keys.js";

export interface KeySearch {
  /** The key, or the leading elements of a tuple, at which the listing begins. */
  readonly start: unknown;
  readonly isFound: boolean;
}

const INTEGER = /^-?\d+$/;

export function searchKey(table: RecordTable, text: string): KeySearch {
  const parsed = parseKey(text);
  const parts = [parsed, ...(INTEGER.test(text) ? [BigInt(text)] : []), text];
  const [[sample] = []] = table.range({ limit: 1 });
  const typed = withTypeOf(sample, parsed, text);
  // A table may mix types, so the first row does not decide alone.
  const readings = [parsed, typed, ...parts, ...parts.map((part) => [part])].filter(isKey);
  const found = readings.find((key) => exists(table, key));
  return { start: found ?? [typed, parsed].find(isKey) ?? text, isFound: found !== undefined };
}

/** Converts a typed value to the type of the key `sample`, as far as that is possible. */
function withTypeOf(sample: unknown, parsed: unknown, text: string): unknown {
  if (Array.isArray(sample)) {
    if (!Array.isArray(parsed)) return [withTypeOf(sample[0], parsed, text)];
    return parsed.map((part, at) => withTypeOf(sample[at], part, String(part)));
  }
  // Quotes ask for a string.
  if (typeof parsed === "string") return parsed;
  if (typeof sample === "string") return text;
  return typeof sample === "bigint" && INTEGER.test(text) ? BigInt(text) : parsed;
}

function isKey(value: unknown): boolean {
  try {
    encodeKey(value);
    return true;
  } catch {
    return false;
  }
}

/** A tuple also matches the keys that begin with its elements. */
function exists(table: RecordTable, key: unknown): boolean {
  return Array.isArray(key) ? [...table.range({ prefix: key, limit: 1 })].length > 0 : table.has(key);
}
