// The tables of a database. They add indexes and pages to those of a durable machine, and refuse options that they do not know.

import { types } from "node:util";
import type { Bounds } from "../../util/rows.js";
import { shown } from "../../util/shown.js";
import { type CheckedPage, readStrictRangeOptions } from "../durable/range-options.js";
import { AFTER_PREFIX, type RecordAccess, RecordTable, tablePrefix } from "../durable/table.js";
import type { IndexFields } from "../durable/table-definition.js";
import { encodeBound, encodePrefixBound, isKeyPart, KeyTooLong } from "../durable/table-keys.js";
import { CatalogReader, findIndex, type StoredIndex } from "./catalog.js";
import { encodeIndexValue, positionOf, rowsInIndex } from "./index-records.js";
import type { DatabaseSchema } from "./schema.js";
import { unfinishedIndex } from "./unfinished-index.js";

type Rows = IterableIterator<[unknown, unknown]>;

export function openDatabaseTables(
  { tables }: DatabaseSchema,
  records: RecordAccess,
): Readonly<Record<string, RecordTable>> {
  const catalog = new CatalogReader(records);
  const opened = [...tables].map(([name, indexes]) => [
    name,
    new IndexedTable(name, records, indexes, catalog),
  ]);
  return Object.freeze(Object.fromEntries(opened));
}

class IndexedTable extends RecordTable {
  readonly #records: RecordAccess;
  readonly #indexes: IndexFields;
  readonly #catalog: CatalogReader;

  constructor(name: string, records: RecordAccess, indexes: IndexFields, catalog: CatalogReader) {
    super(name, records);
    this.#records = records;
    this.#indexes = indexes;
    this.#catalog = catalog;
  }

  override get(key: unknown): unknown {
    return unlessTooLong(() => super.get(key));
  }

  override has(key: unknown): boolean {
    return unlessTooLong(() => super.has(key)) ?? false;
  }

  override range(options: unknown = {}): Rows {
    const range = readStrictRangeOptions(options);
    const { start, end, reverse } = boundsOf(range, {
      prefix: encodePrefixBound,
      bound: encodeBound,
      row: (row) => this.#positionInTable(row),
    });
    const prefix = tablePrefix(this.name);
    return this.decodeRows(
      this.#records.range({ start: prefix + start, end: prefix + end, reverse }),
      range.limit,
    );
  }

  override clone(): RecordTable {
    return new IndexedTable(this.name, this.#records, this.#indexes, this.#catalog);
  }

  index(name: unknown): { range(options?: unknown): Rows } {
    const fields = typeof name === "string" && Object.hasOwn(this.#indexes, name) && this.#indexes[name];
    if (typeof name === "string" && fields)
      return { range: (options = {}) => this.#inIndex(name, fields, options) };
    throw new TypeError(
      `table ${this.name} has no index ${shown(name)}: declare it with table().index(name, fields)`,
    );
  }

  #inIndex(name: string, fields: readonly string[], options: unknown): Rows {
    const range = readStrictRangeOptions(options);
    const index = findIndex(this.#catalog.read(), { table: this.name, fields });
    if (index?.state !== "ready") throw unfinishedIndex(this.name, name);
    const bound = (values: unknown): string => encodeIndexBound(fields, values);
    const positions = boundsOf(range, {
      prefix: bound,
      bound,
      row: (row) => this.#positionInIndex(index, row),
    });
    return this.decodeRows(rowsInIndex(this.#records, index, positions), range.limit);
  }

  #positionInIndex(index: StoredIndex, [key, value]: readonly unknown[]): string {
    const position = positionOf(index, encodeBound(key), value);
    if (position === undefined)
      throw new TypeError(
        `after must be a [key, value] row whose value has the fields ${index.fields.join(", ")}`,
      );
    // Strings sort behind all dates, so the page would be empty, like the last one.
    const [given, stored] = [Object(value), Object(this.get(key))];
    const field = index.fields.find((name) => typeof given[name] === "string" && types.isDate(stored[name]));
    if (field !== undefined)
      throw new TypeError(`the field ${field} of after is a string, as from JSON: convert it back to a Date`);
    return position;
  }

  /** A tuple key looks like a row, and would start every page at the beginning. */
  #positionInTable(row: readonly unknown[]): string {
    if (row.every(isKeyPart) && this.has(row) && !this.has(row[0])) throw notARow(row);
    return encodeBound(row[0]);
  }
}

interface Encoding {
  prefix(prefix: unknown): string;
  bound(bound: unknown): string;
  row(row: readonly unknown[]): string;
}

function boundsOf(
  { prefix, start, end, after, reverse }: CheckedPage,
  encode: Encoding,
): Bounds & { readonly end: string } {
  const first = prefix === undefined ? "" : encode.prefix(prefix);
  const starts = start === undefined ? [first] : [first, encode.bound(start)];
  const ends = end === undefined ? [first + AFTER_PREFIX] : [first + AFTER_PREFIX, encode.bound(end)];
  if (after !== undefined) {
    if (!Array.isArray(after) || after.length === 0 || after.length > 2) throw notARow(after);
    if (reverse) ends.push(encode.row(after));
    else starts.push(`${encode.row(after)}\0`);
  }
  return { start: starts.sort().at(-1) ?? first, end: ends.sort()[0] ?? first, reverse };
}

function encodeIndexBound(fields: readonly string[], values: unknown): string {
  const parts =
    Array.isArray(values) && values.length <= fields.length ? values.map(encodeIndexValue) : [undefined];
  if (!parts.includes(undefined)) return parts.join("");
  throw new TypeError(
    `a bound in this index must be an array with the first values of [${fields.join(", ")}], but is ${shown(values)}`,
  );
}

function notARow(after: unknown): TypeError {
  return new TypeError(
    `after must be a [key, value] row, such as the last one of a page, but is ${shown(after)}`,
  );
}

/** No row has such a key. */
function unlessTooLong<T>(lookUp: () => T): T | undefined {
  try {
    return lookUp();
  } catch (error) {
    if (error instanceof KeyTooLong) return undefined;
    throw error;
  }
}
