// The typed tables through which handlers and queries use a durable state.

import type { Defined, Having, LoneBound, Prefixed } from "../../protocol/mistake.js";
import type { Logger } from "../../util/logger.js";
import type { Bounds } from "../../util/rows.js";
import { type Budget, Cost, MAX_BYTES } from "../handlers/budget.js";
import { decodeValue, type EncodeOptions, encodeValue } from "../protocol/values/plain-data.js";
import { RecordKind, type StateRecord } from "../records.js";
import { type CheckedRange, isUndefinedIn, missingPrefix, readRangeOptions } from "./range-options.js";
import { bytesToDecode, stepsToEncode } from "./row-cost.js";
import type { RowRecord } from "./row-template.js";
import type { TableDefinition } from "./table-definition.js";
import { decodeKey, encodeKey, encodePrefix, type TableKey } from "./table-keys.js";

/** A tuple key, or its leading elements. */
export type KeyPrefix<Key> = Key extends readonly [...infer Head, unknown]
  ? Readonly<Key> | KeyPrefix<Head>
  : Key;

/** Selects a range of keys in a table. */
export interface TableRangeOptions<Key> {
  /** Selects the string keys that begin with this string, or the tuple keys that begin with these elements. */
  readonly prefix?: (Key extends string ? string : KeyPrefix<Key>) | undefined;
  /** The lower bound, inclusive. */
  readonly start?: KeyPrefix<Key> | undefined;
  /** The upper bound, exclusive. */
  readonly end?: KeyPrefix<Key> | undefined;
  /** Returns the same entries in descending order. */
  readonly reverse?: boolean | undefined;
  /** The maximum number of entries. */
  readonly limit?: number | undefined;
}

/** A table as the queries of a durable machine see it. Its counterpart for a database is `ReadableTable`. */
export interface ReadonlyTable<Key, Value> {
  /** Returns a copy of the value. To change the stored value, `put` it. */
  get(key: Key): Value | undefined;
  /** Returns whether the key exists. */
  has(key: Key): boolean;
  /** Iterates lazily over `[key, value]` pairs in key order. The table may be changed during the iteration. */
  range<Given extends Having<"prefix">, Bound extends LoneBound = LoneBound>(
    options?: TableRangeOptions<Key> & Defined<"prefix", Given> & Prefixed<Bound>,
  ): IterableIterator<[Key, Value]>;
}

/**
 * A table as the handlers of a durable machine see it. Reads include the handler's own writes. Its counterpart for a database is
 * `WritableTable` of `raft-node/advanced`.
 */
export interface Table<Key, Value> extends ReadonlyTable<Key, Value> {
  /** Sets the value of a key. */
  put(key: Key, value: Value): void;
  /** Returns whether the key existed. */
  delete(key: Key): boolean;
}

export type KeyOf<Definition> = Definition extends TableDefinition<infer Key, unknown> ? Key : never;
export type ValueOf<Definition> = Definition extends TableDefinition<TableKey, infer Value> ? Value : never;

/** The first argument of the handlers of a durable machine. Its counterpart for a database is `WritableTables`. */
export type Transaction<Tables> = {
  readonly [Name in keyof Tables]: Table<KeyOf<Tables[Name]>, ValueOf<Tables[Name]>>;
};

/** The first argument of the queries of a durable machine. Its counterpart for a database is `ReadableTables`. */
export type ReadTransaction<Tables> = {
  readonly [Name in keyof Tables]: ReadonlyTable<KeyOf<Tables[Name]>, ValueOf<Tables[Name]>>;
};

export interface RecordAccess {
  readonly logger: Logger;
  /** Whether the running code belongs to an entry that predates the feature `checkedRanges`. Default: it does not. */
  ignoresMistakes?(): boolean;
  /** Whether the running code belongs to an entry that predates the feature `prefixedBounds`. */
  acceptsLoneBounds?(): boolean;
  /** Yields the rows of a range whose far bound is undefined. See `ProtectedRows`. */
  protecting?(rows: Iterable<StateRecord>): Iterable<StateRecord>;
  /** The budget of the running command. */
  budget(): Budget;
  get(key: string): string | undefined;
  /**
   * @param before the value that a rollback restores
   * @param row what `value` has been encoded from
   */
  set(key: string, value: string | undefined, before: string | undefined, row: unknown): void;
  /** @param pageRecords how many records are read ahead. By default, that grows with each page. */
  range(bounds: Bounds, pageRecords?: number): Iterable<StateRecord>;
  /** See `RecordStore.count`. */
  count(bounds: Bounds, limit: number): number;
}

/** No encoded key continues with this byte, so it ends the range of a prefix. */
export const AFTER_PREFIX = "\xff";

/** The cost of one access to a record, in steps. */
export const STEPS_PER_RECORD = 10;
const CHARACTERS_PER_STEP = 256;

const MIN_PAGE_ROWS = 4;
const MAX_SINGLE_PAGE_ROWS = 128;

/** A row that cannot be stored exactly is refused, except in format 1. */
const EXACT_ROW: EncodeOptions = { isStrict: true, maxLength: MAX_BYTES };

export function tablePrefix(name: string): string {
  return `${RecordKind.table}${name}\0`;
}

export function stepsToRead(text: string | undefined): number {
  return STEPS_PER_RECORD + Math.floor((text?.length ?? 0) / CHARACTERS_PER_STEP);
}

/** A short range is read in one page. Returns undefined for a long one, which its reader may leave early. */
export function pageFor(limit: number): number | undefined {
  return Number.isInteger(limit) && limit <= MAX_SINGLE_PAGE_ROWS
    ? Math.max(limit, MIN_PAGE_ROWS)
    : undefined;
}

export function openTables(
  names: readonly string[],
  records: RecordAccess,
): Readonly<Record<string, RecordTable>> {
  return Object.freeze(Object.fromEntries(names.map((name) => [name, new RecordTable(name, records)])));
}

export class RecordTable implements Table<unknown, unknown> {
  readonly #name: string;
  readonly #prefix: string;
  readonly #records: RecordAccess;
  #hasWarned = false;

  constructor(name: string, records: RecordAccess) {
    this.#name = name;
    this.#prefix = tablePrefix(name);
    this.#records = records;
  }

  /** Lists rows for an operator. `range` refuses bounds that are likely mistakes in a program, but a person may begin at any key. */
  static browse(
    table: RecordTable,
    { prefix, start }: Partial<Pick<CheckedRange, "prefix" | "start">> = {},
  ): IterableIterator<[unknown, unknown]> {
    const range = { prefix, start, end: undefined, reverse: false, limit: Number.POSITIVE_INFINITY };
    return table.decodeRows(table.#records.range(table.#boundsOf(range)), range.limit);
  }

  /** An own property would be part of a handler's copy of the table, and change the results of logged commands. */
  protected get name(): string {
    return this.#name;
  }

  get(key: unknown): unknown {
    return this.#decode(this.#read(this.#recordKey(key)) ?? "");
  }

  has(key: unknown): boolean {
    return this.#read(this.#recordKey(key)) !== undefined;
  }

  put(key: unknown, value: unknown): void {
    const budget = this.#records.budget();
    const text = this.encode(value, budget.isLimited ? EXACT_ROW : {});
    budget.work(stepsToEncode(text));
    this.#write(this.#recordKey(key), text, value);
  }

  delete(key: unknown): boolean {
    const existed = this.has(key);
    if (existed) this.#write(this.#recordKey(key), undefined);
    return existed;
  }

  *range(options: TableRangeOptions<unknown> = {}): IterableIterator<[unknown, unknown]> {
    const range = readRangeOptions(options, this.#onMistake);
    const mistake = missingPrefix(range);
    if (mistake !== undefined && this.#records.acceptsLoneBounds?.() !== true)
      throw new TypeError(`range ${mistake}`);
    const { limit } = range;
    if (limit >= 1)
      yield* this.decodeRange(this.#records.range(this.#boundsOf(range), pageFor(limit)), options, range);
  }

  /** Returns another object for the same table. */
  clone(): RecordTable {
    return new RecordTable(this.name, this.#records);
  }

  /** Returns a function that decodes the rows that the table has now. */
  captureRows(): () => ReadonlyMap<unknown, unknown> {
    const records = [...this.#records.range({ start: this.#prefix, end: this.#prefix + AFTER_PREFIX })];
    return () => new Map(this.decodeRows(records, records.length));
  }

  protected encode(value: unknown, options: EncodeOptions): string {
    return encodeValue(value, options);
  }

  /** @param range is what has been read from the options */
  protected decodeRange(
    rows: Iterable<StateRecord>,
    options: unknown,
    range: CheckedRange,
  ): IterableIterator<[unknown, unknown]> {
    const isEndless = isUndefinedIn(options, range, range.reverse ? "start" : "end");
    return this.decodeRows(isEndless ? (this.#records.protecting?.(rows) ?? rows) : rows, range.limit);
  }

  protected *decodeRows(records: Iterable<RowRecord>, limit: number): IterableIterator<[unknown, unknown]> {
    let remaining = limit;
    if (remaining < 1) return;
    this.#records.budget().work(STEPS_PER_RECORD);
    for (const record of records) {
      yield this.#decodeRow(record);
      remaining -= 1;
      if (remaining < 1) return;
    }
  }

  /** An entry of an earlier format only warns, because a replay must give the outcome that was acknowledged. */
  readonly #onMistake = (problem: string): void => {
    if (this.#records.ignoresMistakes?.() !== true) throw new TypeError(problem);
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    this.#records.logger.warn(
      { table: this.name, needsAction: true },
      `${problem}. The table ${JSON.stringify(this.name)} ignores it, and may return more rows than intended`,
    );
  };

  #read(recordKey: string): string | undefined {
    const text = this.#records.get(recordKey);
    this.#records.budget().work(stepsToRead(text));
    return text;
  }

  #write(recordKey: string, text: string | undefined, row?: unknown): void {
    const before = this.#read(recordKey);
    this.#records
      .budget()
      .allocate(Cost.change + recordKey.length + (text?.length ?? 0) + (before?.length ?? 0));
    this.#records.set(recordKey, text, before, row);
  }

  #decodeRow(record: RowRecord): [unknown, unknown] {
    const { 0: key, 1: text, template } = record;
    const budget = this.#records.budget();
    if (budget.isLimited) {
      budget.work(STEPS_PER_RECORD);
      budget.allocate(key.length + (template?.bytes ?? bytesToDecode(text)));
    }
    const keyAt = this.#prefix.length;
    return template?.copy(keyAt) ?? [decodeKey(key, keyAt), decodeValue(text)];
  }

  /** Every read returns a new copy, and the handler may keep them all. */
  #decode(text: string): unknown {
    const budget = this.#records.budget();
    if (budget.isLimited) budget.allocate(bytesToDecode(text));
    return decodeValue(text);
  }

  #recordKey(key: unknown): string {
    return this.#prefix + encodeKey(key);
  }

  #boundsOf({ prefix, start, end, reverse }: CheckedRange): Bounds {
    let low = prefix === undefined ? this.#prefix : this.#prefix + encodePrefix(prefix);
    let high = low + AFTER_PREFIX;
    if (start !== undefined && this.#recordKey(start) > low) low = this.#recordKey(start);
    if (end !== undefined && this.#recordKey(end) < high) high = this.#recordKey(end);
    return { start: low, end: high, reverse };
  }
}
