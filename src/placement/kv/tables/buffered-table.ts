// An ordered table whose changes are visible at once and reach the file later, in sorted batches.

import { SortedRows } from "../../../util/sorted-rows.js";
import { encodeRecordWith, type RecordArena } from "../disk/kv-record-codec.js";
import {
  type Bounds,
  boundsAfter,
  bytesOf,
  type Chunk,
  mergeChunks,
  type Row,
  type StoredRow,
  type TableFile,
  type TableName,
} from "./rows.js";

export interface RowCodec<V> {
  readonly table: TableName;
  bytes(value: V): number;
  put(target: Buffer, offset: number, value: V): void;
  read(body: Uint8Array, key: string): V;
}

/** The changes of one table that go into one transaction. */
export interface TableBatch {
  /** Approximate memory. */
  readonly bytes: number;
  /** Yields the rows in key order. */
  encode(arena: RecordArena): Iterable<StoredRow>;
  /** Called when the file has them, in the order in which the batches were closed. */
  written(): void;
}

interface BufferedRow<V> {
  readonly key: string;
  value: V | undefined;
  /** The number of the batch that has the last change. */
  batch: number;
  bytes: number;
}

/** The estimated memory of a buffered row, apart from its key and value. */
const BYTES_PER_ROW = 256;
const MIN_SWEPT_ROWS = 64;
const EVERY_KEY: Bounds = { start: "", end: undefined };

export class BufferedTable<V> {
  /** False while the file must not have this table, or there is no file: all rows then stay in memory. */
  isPersistent = false;
  readonly #codec: RowCodec<V>;
  readonly #file: (() => TableFile) | undefined;
  #byKey = new Map<string, BufferedRow<V>>();
  #sorted = new SortedRows<BufferedRow<V>>();
  #batch = 0;
  #waitingBytes = 0;
  #removals = 0;

  constructor(codec: RowCodec<V>, file: (() => TableFile) | undefined) {
    this.#codec = codec;
    this.#file = file;
  }

  /** Approximate memory of the changes that the next batch would have. */
  get waitingBytes(): number {
    return this.isPersistent ? this.#waitingBytes : 0;
  }

  get(key: string): V | undefined {
    const row = this.#byKey.get(key);
    if (row !== undefined) return row.value;
    const body = this.#file?.().get(this.#codec.table, key);
    return body && this.#codec.read(body, key);
  }

  /** Undefined removes the row. */
  set(key: string, value: V | undefined): void {
    const bytes = BYTES_PER_ROW + key.length + (value === undefined ? 0 : this.#codec.bytes(value));
    const row = this.#byKey.get(key);
    this.#waitingBytes += bytes;
    if (row === undefined) {
      const added = { key, value, batch: this.#batch, bytes };
      this.#byKey.set(key, added);
      this.#sorted.insert(added);
    } else {
      if (row.batch === this.#batch) this.#waitingBytes -= row.bytes;
      row.value = value;
      row.batch = this.#batch;
      row.bytes = bytes;
    }
    if (value === undefined && !this.isPersistent) this.#sweepRemovals();
  }

  /** Removed rows are included, so that the work is bounded however many there are. Use the rows before the next change. */
  scan(bounds: Bounds, limit: number): Chunk<V> {
    const { rows = [], more = false } = this.#file?.().scan(this.#codec.table, bounds, limit) ?? {};
    const stored = rows.map(({ key, value }) => ({ key, value: value && this.#codec.read(value, key) }));
    return mergeChunks(this.#buffered(bounds, limit), { rows: stored, more }, bounds);
  }

  /** Like `scan`, for a caller that only needs to know whether each value is undefined. */
  scanKeys(bounds: Bounds, limit: number): Chunk<unknown> {
    const stored = this.#file?.().scanKeys(this.#codec.table, bounds, limit) ?? { rows: [], more: false };
    return mergeChunks<unknown>(this.#buffered(bounds, limit), stored, bounds);
  }

  /** The first row within the bounds, in their direction. */
  first(bounds: Bounds): { readonly key: string; readonly value: V } | undefined {
    for (let rest: Bounds | undefined = bounds; rest !== undefined; ) {
      const chunk = this.scan(rest, 1);
      for (const { key, value } of chunk.rows) if (value !== undefined) return { key, value };
      rest = boundsAfter(rest, chunk);
    }
    return undefined;
  }

  /** The changes stay readable here until the batch is written. Undefined if there are none to write. */
  closeBatch(): TableBatch | undefined {
    const [number, bytes] = [this.#batch, this.waitingBytes];
    if (bytes === 0) return undefined;
    const rows = this.#sorted
      .first(EVERY_KEY, Number.POSITIVE_INFINITY)
      .filter(({ batch }) => batch === number)
      .map(({ key, value }) => ({ key, value }));
    this.#batch += 1;
    this.#waitingBytes = 0;
    return {
      bytes,
      encode: (arena) => encodeRows(this.#codec, rows, arena),
      written: () => this.#retain(({ batch }) => batch > number),
    };
  }

  /** Call this after the file was replaced. */
  clear(): void {
    this.#byKey = new Map();
    this.#sorted = new SortedRows();
    this.#waitingBytes = 0;
  }

  #buffered(bounds: Bounds, limit: number): Chunk<V> {
    const rows = this.#sorted.first(bounds, limit);
    return { rows, more: rows.length >= limit };
  }

  /** Without rows in the file, a removal has nothing to hide. */
  #sweepRemovals(): void {
    this.#removals += 1;
    if (this.#removals < Math.max(MIN_SWEPT_ROWS, this.#byKey.size / 4)) return;
    this.#removals = 0;
    this.#retain(({ value, bytes }) => {
      if (value === undefined) this.#waitingBytes -= bytes;
      return value !== undefined;
    });
  }

  #retain(keep: (row: BufferedRow<V>) => boolean): void {
    this.#sorted.retain((row) => {
      const isKept = keep(row);
      if (!isKept) this.#byKey.delete(row.key);
      return isKept;
    });
  }
}

function* encodeRows<V>(
  codec: RowCodec<V>,
  rows: readonly Row<V>[],
  arena: RecordArena,
): Iterable<StoredRow> {
  for (const row of rows) yield encodeRow(codec, row, arena);
}

export function encodeRow<V>(codec: RowCodec<V>, { key, value }: Row<V>, arena: RecordArena): StoredRow {
  const stored = bytesOf(key);
  const encoded =
    value === undefined
      ? undefined
      : encodeRecordWith(stored, codec.bytes(value), arena, (target, at) => codec.put(target, at, value));
  return { table: codec.table, key: stored, encoded };
}
