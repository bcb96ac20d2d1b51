// The records of secondary indexes. Each row has a position in an index: its encoded fields, followed by its encoded key. A record's
// key is that position, and its value says where the row's key begins.
//
// LMDB limits the length of keys. A longer position is therefore cut, and followed by the row's key again. The rows whose positions
// are cut alike form a run, which is sorted when it is read.

import { types } from "node:util";
import type { Bounds } from "../../../util/rows.js";
import { SortedRows } from "../../../util/sorted-rows.js";
import { isObject } from "../../protocol/values/object-kinds.js";
import { decodeValue } from "../../protocol/values/plain-data.js";
import { RecordKind, type StateRecord } from "../../records.js";
import { AFTER_PREFIX, type RecordAccess, tablePrefix } from "../../tables/table.js";
import { encodePart, isKeyPart } from "../../tables/table-keys.js";
import type { IndexSpec, StoredIndex } from "../catalog.js";

/** With the longest key of a row and the prefix of the index, this stays below LMDB's 1,978 bytes. */
export const MAX_POSITION_BYTES = 896;
/** It sorts before every encoded value. */
const NULL = "\0";

type Index = Pick<StoredIndex, "id" | "table" | "fields" | "nulls">;
export type Records = Pick<RecordAccess, "get" | "range" | "budget">;

export function indexPrefix({ id }: Pick<Index, "id">): string {
  return `${RecordKind.index}${id}\0`;
}

/** Returns undefined for a value that an index cannot hold. */
export function encodeIndexValue(value: unknown, nulls?: Index["nulls"]): string | undefined {
  if (typeof value === "string") return encodePart(value.toWellFormed());
  if (value === null && nulls === "first") return NULL;
  const part = asNumber(value);
  return isKeyPart(part) ? encodePart(part) : undefined;
}

/** Whether an index can hold the value, whatever its option `nulls`. */
export function isIndexable(value: unknown): boolean {
  return typeof value === "string" || isKeyPart(asNumber(value));
}

/** Booleans and dates sort as numbers. Any other value is returned as it is. */
function asNumber(value: unknown): unknown {
  return typeof value === "boolean" || types.isDate(value) ? Number(value) : value;
}

/** Returns null for a missing field, also if every object inherits its name, as with `constructor`. */
export function fieldOf(row: object, field: string): unknown {
  if (!Object.hasOwn(row, field) && field in Object.prototype) return null;
  return Reflect.get(row, field) ?? null;
}

/**
 * Returns undefined if the row is not in the index. That includes a row that only inherits a field. This must not change:
 * all leaders must agree on the records that a row has.
 */
export function encodeFields({ fields, nulls }: IndexSpec, row: unknown): string | undefined {
  if (!isObject(row)) return undefined;
  let values = "";
  for (const field of fields) {
    const encoded = encodeIndexValue(Reflect.get(row, field) ?? null, nulls);
    if (encoded === undefined) return undefined;
    values += encoded;
  }
  return values;
}

/** Returns undefined if the row is not in the index. */
export function positionOf(index: IndexSpec, encodedKey: string, row: unknown): string | undefined {
  const values = encodeFields(index, row);
  return values === undefined ? undefined : values + encodedKey;
}

/** Returns undefined if the row is not in the index. */
export function indexRecordOf(index: Index, rowKey: string, row: unknown): StateRecord | undefined {
  const encodedKey = rowKey.slice(tablePrefix(index.table).length);
  const position = positionOf(index, encodedKey, row);
  if (position === undefined) return undefined;
  const stored =
    position.length < MAX_POSITION_BYTES ? position : position.slice(0, MAX_POSITION_BYTES) + encodedKey;
  return [indexPrefix(index) + stored, String(stored.length - encodedKey.length)];
}

/** Returns undefined if the row is not in the index. */
export function positionOfRecord(index: Index, [rowKey, text]: StateRecord): string | undefined {
  return positionOf(index, rowKey.slice(tablePrefix(index.table).length), decodeValue(text));
}

/** Whether several rows have these encoded values. */
export function hasSeveralRows(records: Records, index: Index, values: string): boolean {
  const [, second] = rowsInIndex(records, index, { start: values, end: values + AFTER_PREFIX }, undefined);
  return second !== undefined;
}

/**
 * Yields the records of the table's rows whose positions are within the bounds. The table may change meanwhile.
 * @param log has the writes of the handler that iterates
 * @param pageRecords see `RecordAccess.range`
 */
export function* rowsInIndex(
  records: Records,
  index: Index,
  positions: Bounds & { readonly end: string },
  log: WriteLog | undefined,
  pageRecords?: number,
): Generator<StateRecord> {
  const prefix = indexPrefix(index);
  const { reverse } = positions;
  let start = prefix + positions.start.slice(0, MAX_POSITION_BYTES);
  let end = prefix + positions.end.slice(0, MAX_POSITION_BYTES);
  if (positions.end.length > MAX_POSITION_BYTES) end += AFTER_PREFIX;
  for (;;) {
    let run: string | undefined;
    for (const record of records.range({ start, end, reverse }, pageRecords)) {
      if (record[0].length > prefix.length + MAX_POSITION_BYTES) {
        run = record[0].slice(0, prefix.length + MAX_POSITION_BYTES);
        break;
      }
      yield indexedRow(records, index, rowKeyOf(index, record));
    }
    if (run === undefined) return;
    yield* rowsInRun(records, index, run, positions, log);
    if (reverse === true) end = run;
    else start = run + AFTER_PREFIX;
  }
}

/** Counts the rows whose positions are within the bounds, up to `limit`. It reads only the rows of a run that a bound divides. */
export function countInIndex(
  records: Records & Pick<RecordAccess, "count">,
  index: Index,
  positions: Bounds & { readonly end: string },
  limit: number,
): number {
  const cut = (position: string): string => indexPrefix(index) + position.slice(0, MAX_POSITION_BYTES);
  const dividesRun = (position: string): boolean => position.length > MAX_POSITION_BYTES;
  const { start, end } = positions;
  let count = records.count(
    { start: cut(start) + (dividesRun(start) ? AFTER_PREFIX : ""), end: cut(end) },
    limit,
  );
  for (const run of new Set([start, end].filter(dividesRun).map(cut)))
    for (const _ of rowsInRun(records, index, run, positions, undefined)) count += 1;
  return Math.min(count, limit);
}

function* rowsInRun(
  records: Records,
  index: Index,
  run: string,
  bounds: Bounds,
  log: WriteLog | undefined,
): Generator<StateRecord> {
  const cut = run.slice(indexPrefix(index).length);
  /** The position is undefined unless the row is in this run. */
  const read = (rowKey: string): { readonly text: string; readonly position: string | undefined } => {
    const text = records.get(rowKey) ?? "";
    records.budget().allocate(text.length);
    const position = positionOfRecord(index, [rowKey, text]);
    return { text, position: position?.startsWith(cut) === true ? position : undefined };
  };
  const sorted = new SortedRows<{ readonly key: string; readonly rowKey: string }>();
  const positions = new Set<string>();
  const add = (rowKey: string): void => {
    const { position } = read(rowKey);
    if (position === undefined || positions.has(position)) return;
    positions.add(position);
    sorted.insert({ key: position, rowKey });
  };
  for (const record of records.range({ start: run, end: run + AFTER_PREFIX })) add(rowKeyOf(index, record));
  const writes = log && new RangeWrites(log, tablePrefix(index.table));
  for (let rest = bounds; ;) {
    const [next] = sorted.first(rest, 1);
    if (next === undefined) return;
    const current = read(next.rowKey);
    if (current.position === next.key) yield [next.rowKey, current.text];
    for (const rowKey of writes?.take() ?? []) add(rowKey);
    rest = bounds.reverse === true ? { ...rest, end: next.key } : { ...rest, start: `${next.key}\0` };
  }
}

/** A row and its index records are written together. Only handlers and readers get here, so a violation fails one call. */
export function indexedRow(records: Pick<Records, "get">, { table }: Index, rowKey: string): StateRecord {
  const text = records.get(rowKey);
  if (text !== undefined) return [rowKey, text];
  throw new Error(
    `an index of table ${table} refers to a row that does not exist, which is a bug in raft-node`,
  );
}

function rowKeyOf(index: Index, [key, keyAt]: StateRecord): string {
  return tablePrefix(index.table) + key.slice(indexPrefix(index).length + Number(keyAt));
}

/** The part of a `Transaction` that lists its writes. */
interface WriteLog {
  readonly savepoint: number;
  writesSince(savepoint: number): readonly { readonly key: string }[];
}

/** Follows the rows that a handler writes while it iterates over an index. */
class RangeWrites {
  #savepoint: number;

  /** @param prefix begins the keys of the table's rows */
  constructor(
    private readonly log: WriteLog,
    private readonly prefix: string,
  ) {
    this.#savepoint = log.savepoint;
  }

  /** Returns the keys of the rows that were written since the last call. */
  take(): Set<string> {
    const keys = new Set<string>();
    for (const { key } of this.log.writesSince(this.#savepoint))
      if (key.startsWith(this.prefix)) keys.add(key);
    this.#savepoint = this.log.savepoint;
    return keys;
  }
}
