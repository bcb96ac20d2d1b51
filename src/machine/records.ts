// A typed machine stores everything as records, and its snapshot is a stream of them. docs/file-formats.md describes the bytes.

import type { SnapshotSink } from "../node/ports.js";

/** The key has one character for each byte. The value is text. */
export type StateRecord = readonly [key: string, value: string];

/** The first character of a record's key. The change history sorts before the ledger, and that before the user's state. */
export const RecordKind = {
  /** The `RequiredProgram`. Only snapshots have it, and it is no part of the state. */
  program: "b",
  changes: "c",
  header: "h",
  idempotencyKey: "i",
  session: "j",
  /** The whole state of a machine in memory. */
  state: "s",
  /** One entry in a table of a durable machine. */
  table: "t",
  /** Which fields of `initial` the log has recorded. */
  initialFields: "u",
} as const;

export function isLedgerKey(key: string): boolean {
  return key >= RecordKind.header && key < RecordKind.state;
}

const MAGIC = Buffer.from("RNMACH\x00\x01", "latin1");
const LENGTHS_BYTES = 6;
const CHUNK_BYTES = 256 * 1024;
const RECORD_WEIGHT = 128;

/** Whether these are the first bytes of a typed machine's snapshot. */
export function startsAsRecords(bytes: Uint8Array): boolean {
  return MAGIC.equals(bytes.subarray(0, MAGIC.length));
}

export async function writeRecords(records: Iterable<StateRecord>, sink: SnapshotSink): Promise<void> {
  let chunk = Buffer.allocUnsafe(CHUNK_BYTES);
  let length = MAGIC.copy(chunk);
  for (const [key, value] of records) {
    const valueBytes = Buffer.byteLength(value);
    const recordBytes = LENGTHS_BYTES + key.length + valueBytes;
    // The end marker always fits behind a record.
    if (length + recordBytes + LENGTHS_BYTES > chunk.length) {
      await writeInChunks(chunk.subarray(0, length), sink);
      chunk = Buffer.allocUnsafe(Math.max(CHUNK_BYTES, recordBytes + LENGTHS_BYTES));
      length = 0;
    }
    length = chunk.writeUInt32BE(valueBytes, chunk.writeUInt16BE(key.length, length));
    length += chunk.write(key, length, "latin1");
    length += chunk.write(value, length);
  }
  chunk.fill(0, length, length + LENGTHS_BYTES);
  await writeInChunks(chunk.subarray(0, length + LENGTHS_BYTES), sink);
}

/** Each record counts for more than its size, or a batch of tiny ones would block the event loop. */
export function weightOf([key, value]: StateRecord): number {
  return RECORD_WEIGHT + key.length + value.length;
}

/** @param onBatch is called for each full batch, and may throw to cancel */
export async function* inBatches(
  records: Iterable<StateRecord>,
  onBatch?: () => void,
): AsyncGenerator<StateRecord[]> {
  let batch: StateRecord[] = [];
  let bytes = 0;
  for (const record of records) {
    batch.push(record);
    bytes += weightOf(record);
    if (bytes < CHUNK_BYTES) continue;
    onBatch?.();
    yield batch;
    batch = [];
    bytes = 0;
  }
  yield batch;
}

async function writeInChunks(bytes: Uint8Array, sink: SnapshotSink): Promise<void> {
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES) await sink(bytes.subarray(at, at + CHUNK_BYTES));
}

/**
 * Yields the records that each chunk completes. It keeps no reference to a chunk after asking for the next one.
 * @throws Error if the body is not a complete snapshot of a typed machine
 */
export async function* readRecords(body: AsyncIterable<Uint8Array>): AsyncGenerator<StateRecord[]> {
  const reader = new RecordReader();
  for await (const chunk of body) yield reader.read(chunk);
  if (!reader.isComplete) throw new Error("the snapshot of the state machine is truncated");
}

class RecordReader {
  isComplete = false;
  #hasMagic = false;
  #buffer = Buffer.alloc(0);
  #length = 0;

  read(chunk: Uint8Array): StateRecord[] {
    const bytes = this.#append(chunk);
    const records: StateRecord[] = [];
    if (!this.#hasMagic && bytes.length < MAGIC.length) return records;
    let at = this.#hasMagic ? 0 : this.#checkMagic(bytes);
    while (!this.isComplete && at + LENGTHS_BYTES <= bytes.length) {
      const keyAt = at + LENGTHS_BYTES;
      const valueAt = keyAt + bytes.readUInt16BE(at);
      const end = valueAt + bytes.readUInt32BE(at + 2);
      if (end > bytes.length) break;
      if (valueAt === keyAt) this.isComplete = true;
      else records.push([bytes.toString("latin1", keyAt, valueAt), bytes.toString("utf8", valueAt, end)]);
      at = end;
    }
    if (at > 0) this.#length = bytes.copy(bytes, 0, at);
    if (this.isComplete && this.#length > 0)
      throw new Error("the snapshot of the state machine has data after its end");
    return records;
  }

  #append(chunk: Uint8Array): Buffer {
    const length = this.#length + chunk.length;
    if (length > this.#buffer.length) {
      const larger = Buffer.allocUnsafe(2 * length);
      this.#buffer.copy(larger, 0, 0, this.#length);
      this.#buffer = larger;
    }
    this.#buffer.set(chunk, this.#length);
    this.#length = length;
    return this.#buffer.subarray(0, length);
  }

  #checkMagic(bytes: Buffer): number {
    this.#hasMagic = startsAsRecords(bytes);
    if (this.#hasMagic) return MAGIC.length;
    throw new Error(
      "the snapshot was not written by a typed machine: check that the data folder belongs to this program",
    );
  }
}
