// An ordered table whose changes are visible at once and reach the file later, in batches. A change is encoded when it is made,
// because its objects would otherwise live long enough to be expensive for the garbage collector.

import { type Bounds, boundsAfter, type Chunk, type Row } from "../../../util/rows.js";
import { type WriteBatch, WriteBuffers } from "../../../util/write-buffer.js";
import { bodyOf, encodeRecordWith, RecordArena } from "./kv-record-codec.js";
import type { StoredRow, TableFile, TableName } from "./rows.js";

export interface RowCodec<V> {
  readonly table: TableName;
  bytes(value: V): number;
  put(target: Buffer, offset: number, value: V): void;
  read(body: Uint8Array, key: string): V;
}

export type TableBatch = WriteBatch<StoredRow>;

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
  #buffers = new WriteBuffers<BufferedRow>(BYTES_PER_ROW);
  #removals = 0;

  constructor(codec: RowCodec<V>, file: (() => TableFile) | undefined) {
    this.#codec = codec;
    this.#file = file;
  }

  /** Approximate memory of the changes that the next batch would have. */
  get waitingBytes(): number {
    return this.isPersistent ? this.#buffers.open.bytes : 0;
  }

  get(key: string): V | undefined {
    const row = this.#buffers.get(key);
    if (row !== undefined) return this.#decode(row);
    const body = this.#file?.().get(this.#codec.table, key);
    return body && this.#codec.read(body, key);
  }

  /** Copies the value. Undefined removes the row. */
  set(key: string, value: V | undefined): void {
    this.#buffers.open.set(encodeRow(this.#codec, { key, value }, this.#arena));
    if (this.isPersistent) return;
    // This buffer has no size limit, so one scan must not be left to sort all of it.
    this.#buffers.open.sort();
    if (value === undefined) this.#sweepRemovals();
  }

  /** Removed rows are included. */
  scan(bounds: Bounds, limit: number): Chunk<V> {
    const { rows, more } = this.#file?.().scan(this.#codec.table, bounds, limit) ?? NO_ROWS;
    const stored = rows.map(({ key, value }) => ({ key, value: value && this.#codec.read(value, key) }));
    return this.#buffers.overlay({ rows: stored, more }, bounds, limit, (row) => this.#decode(row));
  }

  /** Like `scan`, for a caller that only needs to know whether each value is undefined. */
  scanKeys(bounds: Bounds, limit: number): Chunk<unknown> {
    const stored = this.#file?.().scanKeys(this.#codec.table, bounds, limit) ?? NO_ROWS;
    return this.#buffers.overlay<unknown>(stored, bounds, limit, ({ encoded }) => encoded);
  }

  /** The first row within the bounds, in their direction. */
  first(bounds: Bounds): { readonly key: string; readonly value: V } | undefined {
    for (let rest: Bounds | undefined = bounds; rest !== undefined;) {
      const chunk = this.scan(rest, 1);
      for (const { key, value } of chunk.rows) if (value !== undefined) return { key, value };
      rest = boundsAfter(rest, chunk);
    }
    return undefined;
  }

  /** Returns undefined if there are no changes to write. */
  closeBatch(): TableBatch | undefined {
    return this.waitingBytes === 0 ? undefined : this.#buffers.closeBatch();
  }

  /** Call this after the file was replaced. */
  clear(): void {
    this.#buffers = new WriteBuffers(BYTES_PER_ROW);
  }

  #decode({ key, encoded }: BufferedRow): V | undefined {
    return encoded && this.#codec.read(bodyOf(encoded), key);
  }

  /** Without rows in the file, a removal has nothing to hide. */
  #sweepRemovals(): void {
    this.#removals += 1;
    if (this.#removals < Math.max(MIN_SWEPT_ROWS, this.#buffers.open.size / 4)) return;
    this.#removals = 0;
    this.#buffers.open.dropDeleted();
  }
}

export function encodeRow<V>(codec: RowCodec<V>, { key, value }: Row<V>, arena: RecordArena): BufferedRow {
  const encoded = value === undefined ? undefined : encodeRecordWith(key, codec, value, arena);
  return { table: codec.table, key, encoded };
}
