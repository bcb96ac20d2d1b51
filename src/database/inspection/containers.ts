// Gives tables, objects, maps, arrays and sets one interface, through which a state is browsed as a tree.

import { invalid } from "../../raft/runtime/errors.js";
import { messageOf } from "../../util/thrown.js";
import { type Fields, isObject, kindOf } from "../protocol/values/object-kinds.js";
import { keyText, parseKey } from "../tables/key-text.js";
import { RecordTable } from "../tables/table.js";
import { encodeKey, MAX_KEY_BYTES } from "../tables/table-keys.js";

const INTEGER = /^-?\d+$/;
const BRACKETS = /^\[(.*)\]$/s;
const SINGLE_QUOTES = /^'(.*)'$/s;
/** An element of a tuple ends at the next comma that is not in quotes. */
const ELEMENT = /\s*(?:"(?:\\.|[^"\\])*"|'[^']*')\s*(?=,|$)|[^,]+/gs;

export interface Child {
  /** The segment of a path that selects the child. */
  readonly key: string;
  /** The `start` of a listing that begins with the child. */
  readonly cursor: string;
  readonly value: unknown;
}

export interface Container {
  /** Lists the children lazily. An empty `start` begins with the first. */
  children(start: string): Iterable<Child>;
  find(key: string): Pick<Child, "value"> | undefined;
  /** Returns the `start` for a key as a person has typed it. Only tables can be searched. */
  search?(text: string): { readonly start: string; readonly isFound: boolean };
}

/** An entry whose key is an object or very long is selected by its position, as in `#3`. */
const BY_POSITION = /^#\d+$/;

export function typeOf(value: unknown): string {
  if (value instanceof RecordTable) return "table";
  if (value === null) return "null";
  return isObject(value) ? kindOf(value) : typeof value;
}

/** Returns undefined if the value cannot have children. */
export function containerOf(value: unknown): Container | undefined {
  switch (typeOf(value)) {
    case "table":
      return tableContainer(value as RecordTable);
    case "array":
    case "set":
      return listContainer(value as Iterable<unknown>);
    case "map":
      return mapContainer(value as Map<unknown, unknown>);
    case "object": {
      const fields = value as Fields;
      return mapContainer({
        keys: () => Object.keys(fields),
        has: (key) => !isObject(key) && Object.hasOwn(fields, String(key)),
        get: (key) => fields[String(key)],
      });
    }
    default:
      return undefined;
  }
}

function tableContainer(table: RecordTable): Container {
  return {
    *children(start) {
      const bounds = start === "" ? {} : { start: parseTableKey(start) };
      for (const [key, value] of RecordTable.browse(table, bounds)) {
        const text = keyText(key);
        yield { key: text, cursor: text, value };
      }
    },
    find(text) {
      const key = parseTableKey(text);
      return table.has(key) ? { value: table.get(key) } : undefined;
    },
    search(text) {
      const { start, isFound } = searchKey(table, text);
      return { start: keyText(start), isFound };
    },
  };
}

function parseTableKey(text: string): unknown {
  const key = parseKey(text);
  try {
    encodeKey(key);
  } catch (error) {
    throw invalid(messageOf(error));
  }
  return key;
}

function listContainer(items: Iterable<unknown>): Container {
  return {
    children: (start) => itemsFrom(items, start),
    find: (key) => first(itemsFrom(items, key)),
  };
}

interface Keyed {
  keys(): Iterable<unknown>;
  has(key: unknown): boolean;
  get(key: unknown): unknown;
}

function mapContainer(map: Keyed): Container {
  function* children(start: string): Generator<Child> {
    for (const { cursor, value: key } of itemsFrom(map.keys(), start)) {
      const value = map.get(key);
      const hasText = key !== undefined && !isObject(key) && String(key).length <= MAX_KEY_BYTES;
      yield hasText
        ? { key: keyText(key), cursor, value }
        : { key: `#${cursor}`, cursor, value: { key, value } };
    }
  }
  return {
    children,
    find(text) {
      if (BY_POSITION.test(text)) return first(children(text.slice(1)));
      const key = parseKey(text);
      return map.has(key) ? { value: map.get(key) } : undefined;
    },
  };
}

function* itemsFrom(items: Iterable<unknown>, start: string): Generator<Child> {
  if (!/^\d*$/.test(start)) throw invalid(`expected a position such as 0, got ${keyText(start)}`);
  const skipped = Number(start);
  let position = 0;
  for (const value of items) {
    if (position >= skipped) yield { key: `${position}`, cursor: `${position}`, value };
    position += 1;
  }
}

function first([child]: Iterable<Child>): Child | undefined {
  return child;
}

interface KeySearch {
  /** The key, or the leading elements of a tuple, at which the listing begins. */
  readonly start: unknown;
  readonly isFound: boolean;
}

/** Finds the key of a table that a person means. Tables do not record the type of their keys, and people type `7` for "7" and 7n. */
function searchKey(table: RecordTable, text: string): KeySearch {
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
