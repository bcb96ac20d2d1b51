// An ordered table whose changes are visible at once and reach the file later, in batches. A change is encoded when it is made,
// because its objects would otherwise live long enough to be expensive for the garbage collector.

import { WriteBuffer } from "../../../util/write-buffer.js";
import { bodyOf, encodeRecordWith, RecordArena } from "../disk/kv-record-codec.js";
import {
  type Bounds,
  boundsAfter,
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
  readonly rows: readonly StoredRow[];
  /** Called when the file has them, in the order in which the batches were closed. */
  written(): void;
}

interface BufferedRow extends StoredRow {
  readonly key: string;
  encoded: Uint8Array | undefined;
}

/** The estimated memory of a buffered row, apart from its key and value. */
const BYTES_PER_ROW = 224;
const MIN_SWEPT_ROWS = 64;
const NO_ROWS: Chunk<never> = { rows: [], more: false };

export class BufferedTable<V> {
  /** False while the file must not have this table, or there is no file: all rows then stay in memory. */
  isPersistent = false;
  readonly #codec: RowCodec<V>;
  readonly #file: (() => TableFile) | undefined;
  readonly #arena = new RecordArena();
  #open = new WriteBuffer<BufferedRow>(BYTES_PER_ROW);
  /** The open buffer and those that are waiting for the disk, newest first. */
  #buffers = [this.#open];
  #removals = 0;

  constructor(codec: RowCodec<V>, file: (() => TableFile) | undefined) {
    this.#codec = codec;
    this.#file = file;
  }

  /** Approximate memory of the changes that the next batch would have. */
  get waitingBytes(): number {
    return this.isPersistent ? this.#open.bytes : 0;
  }

  get(key: string): V | undefined {
    for (const buffer of this.#buffers) {
      const row = buffer.get(key);
      if (row !== undefined) return this.#decode(row);
    }
    const body = this.#file?.().get(this.#codec.table, key);
    return body && this.#codec.read(body, key);
  }

  /** Copies the value. Undefined removes the row. */
  set(key: string, value: V | undefined): void {
    this.#open.set(encodeRow(this.#codec, { key, value }, this.#arena));
    if (this.isPersistent) return;
    // This buffer has no size limit, so one scan must not be left to sort all of it.
    this.#open.sort();
    if (value === undefined) this.#sweepRemovals();
  }

  /** Removed rows are included, so that the work is bounded however many there are. */
  scan(bounds: Bounds, limit: number): Chunk<V> {
    const { rows, more } = this.#file?.().scan(this.#codec.table, bounds, limit) ?? NO_ROWS;
    const stored = rows.map(({ key, value }) => ({ key, value: value && this.#codec.read(value, key) }));
    return this.#withBuffered({ rows: stored, more }, bounds, limit, (row) => this.#decode(row));
  }

  /** Like `scan`, for a caller that only needs to know whether each value is undefined. */
  scanKeys(bounds: Bounds, limit: number): Chunk<unknown> {
    const stored = this.#file?.().scanKeys(this.#codec.table, bounds, limit) ?? NO_ROWS;
    return this.#withBuffered<unknown>(stored, bounds, limit, ({ encoded }) => encoded);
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
    if (this.waitingBytes === 0) return undefined;
    const closed = this.#open;
    // The disk is behind, and one scan must not be left to sort the whole backlog.
    if (this.#buffers.length > 2) closed.sort();
    this.#open = new WriteBuffer<BufferedRow>(BYTES_PER_ROW);
    this.#buffers = [this.#open, ...this.#buffers];
    return {
      rows: closed.rows(),
      written: () => {
        this.#buffers = this.#buffers.filter((buffer) => buffer !== closed);
      },
    };
  }

  /** Call this after the file was replaced. */
  clear(): void {
    this.#open = new WriteBuffer<BufferedRow>(BYTES_PER_ROW);
    this.#buffers = [this.#open];
  }

  #decode({ key, encoded }: BufferedRow): V | undefined {
    return encoded && this.#codec.read(bodyOf(encoded), key);
  }

  #withBuffered<T>(
    stored: Chunk<T>,
    bounds: Bounds,
    limit: number,
    valueOfRow: (row: BufferedRow) => T | undefined,
  ): Chunk<T> {
    return this.#buffers.reduceRight((lower, buffer) => {
      const found = buffer.first(bounds, limit);
      const rows = found.map((row) => ({ key: row.key, value: valueOfRow(row) }));
      return mergeChunks({ rows, more: rows.length >= limit }, lower, bounds);
    }, stored);
  }

  /** Without rows in the file, a removal has nothing to hide. */
  #sweepRemovals(): void {
    this.#removals += 1;
    if (this.#removals < Math.max(MIN_SWEPT_ROWS, this.#open.size / 4)) return;
    this.#removals = 0;
    this.#open.dropDeleted();
  }
}

export function encodeRow<V>(codec: RowCodec<V>, { key, value }: Row<V>, arena: RecordArena): BufferedRow {
  const encoded = value === undefined ? undefined : encodeRecordWith(key, codec, value, arena);
  return { table: codec.table, key, encoded };
}
