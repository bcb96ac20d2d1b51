// Finds the key of a table that a person means. Tables do not record the type of their keys, and people type `7` for "7" and 7n.

import { parseKey } from "../tables/key-text.js";
import { RecordTable } from "../tables/table.js";
import { encodeKey } from "../tables/table-keys.js";

export interface KeySearch {
  /** The key, or the leading elements of a tuple, at which the listing begins. */
  readonly start: unknown;
  readonly isFound: boolean;
}

const INTEGER = /^-?\d+$/;
const BRACKETS = /^\[(.*)\]$/s;
const SINGLE_QUOTES = /^'(.*)'$/s;
/** An element of a tuple ends at the next comma that is not in quotes. */
const ELEMENT = /\s*(?:"(?:\\.|[^"\\])*"|'[^']*')\s*(?=,|$)|[^,]+/gs;

export function searchKey(table: RecordTable, text: string): KeySearch {
  const trimmed = text.trim();
  const elements = (trimmed.replace(BRACKETS, "$1").match(ELEMENT) ?? []).map((element) => element.trim());
  // A key may itself contain spaces, commas or brackets, so the text as it stands goes first.
  const whole = [...readingsOf(text), ...readingsOf(trimmed)];
  const found =
    whole.find((key) => exists(table, key)) ??
    findTuple(table, [], elements) ??
    whole.map((element) => [element]).find((key) => exists(table, key));
  if (found !== undefined) return { start: found, isFound: true };
  const [[sample] = []] = RecordTable.browse(table);
  const typed = Array.isArray(sample)
    ? elements.map((element, at) => withTypeOf(sample[at], element))
    : withTypeOf(sample, trimmed);
  return { start: [typed, ...whole].find(isKey) ?? text, isFound: false };
}

/** Returns the values that a text can stand for, the literal one first. */
function readingsOf(text: string): unknown[] {
  const parsed = SINGLE_QUOTES.exec(text)?.[1] ?? parseKey(text);
  if (!INTEGER.test(text)) return [parsed, text];
  // A number rounds a long integer, and may then be the key of another row.
  return Number.isSafeInteger(parsed) ? [parsed, BigInt(text), text] : [BigInt(text), parsed, text];
}

/** A table may mix types, so each element is tried in each of its readings. */
function findTuple(
  table: RecordTable,
  prefix: readonly unknown[],
  [element, ...rest]: readonly string[],
): unknown[] | undefined {
  if (element === undefined) return undefined;
  for (const reading of new Set(readingsOf(element))) {
    const key = [...prefix, reading];
    if (!exists(table, key)) continue;
    const found = rest.length === 0 ? key : findTuple(table, key, rest);
    if (found !== undefined) return found;
  }
  return undefined;
}

/** Prefers the reading that has the type of `sample`. */
function withTypeOf(sample: unknown, text: string): unknown {
  const readings = readingsOf(text);
  return readings.find((reading) => typeof reading === typeof sample) ?? readings[0];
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
  if (!isKey(key)) return false;
  if (!Array.isArray(key)) return table.has(key);
  const [first] = RecordTable.browse(table, { prefix: key });
  return first !== undefined;
}
