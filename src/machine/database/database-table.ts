// The tables of a database. They add indexes and pages to those of a durable machine, and refuse options that they do not know.

import type { Bounds } from "../../util/rows.js";
import { shown } from "../../util/shown.js";
import { type CheckedPage, readStrictRangeOptions } from "../durable/range-options.js";
import { AFTER_PREFIX, type RecordAccess, RecordTable, tablePrefix } from "../durable/table.js";
import type { IndexFields } from "../durable/table-definition.js";
import { encodeBound, encodePrefixBound, isKeyPart, KeyTooLong } from "../durable/table-keys.js";
import { NotYetReadable } from "../errors.js";
import { RecordKind, type StateRecord } from "../records.js";
import { CatalogReader, findIndex, type StoredIndex } from "./catalog.js";
import { encodeIndexValue, indexPrefix, positionOf, rowsInIndex } from "./index-records.js";
import type { DatabaseSchema } from "./schema.js";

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

  override on(records: RecordAccess): RecordTable {
    return new IndexedTable(this.name, records, this.#indexes, new CatalogReader(records));
  }

  override *records(): Iterable<StateRecord> {
    yield* super.records();
    yield* this.#records.range({ start: RecordKind.catalog, end: RecordKind.index });
    for (const index of this.#catalog.read().indexes) {
      const start = indexPrefix(index);
      if (index.table === this.name) yield* this.#records.range({ start, end: start + AFTER_PREFIX });
    }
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
    if (index?.state !== "ready")
      throw new NotYetReadable(`the index ${name} of table ${this.name} is still being built`);
    const bound = (values: unknown): string => encodeIndexBound(fields, values);
    const positions = boundsOf(range, { prefix: bound, bound, row: (row) => positionInIndex(index, row) });
    return this.decodeRows(rowsInIndex(this.#records, index, positions), range.limit);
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

function positionInIndex(index: StoredIndex, row: readonly unknown[]): string {
  const position = positionOf(index, encodeBound(row[0]), row[1]);
  if (position !== undefined) return position;
  throw new TypeError(
    `after must be a [key, value] row whose value has the fields ${index.fields.join(", ")}`,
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
