// Writes and reads the records of a typed machine as the body of a snapshot. docs/internals/file-formats.md describes the bytes.

import { constants } from "node:buffer";
import { StringDecoder } from "node:string_decoder";
import type { SnapshotSink } from "../../raft/runtime/ports/snapshot-store.js";
import { runInBackground, type Work, type WorkClock } from "../../util/work.js";
import { inBatches, RecordKind, type StateRecord } from "../records.js";

const MAGIC = Buffer.from("RNMACH\x00\x01", "latin1");
const LENGTHS_BYTES = 6;
/** The sink takes at least one turn of the event loop for each chunk, and the turns of a busy program are long. */
const CHUNK_BYTES = 1024 * 1024;
const FIRST_CHUNK_BYTES = 64 * 1024;
const END: StateRecord = ["", ""];

/** Whether these are the first bytes of a typed machine's snapshot. */
export function startsAsRecords(bytes: Uint8Array): boolean {
  return MAGIC.equals(bytes.subarray(0, MAGIC.length));
}

export interface WriteOptions {
  readonly clock: WorkClock;
  /** Whether the pieces of a state in memory stay separate records. Earlier formats join them. */
  readonly splitsState: boolean;
}

export async function writeRecords(
  records: Iterable<StateRecord>,
  sink: SnapshotSink,
  { clock, splitsState }: WriteOptions,
): Promise<void> {
  const writer = new RecordWriter(splitsState);
  function* ended(): Generator<StateRecord> {
    yield* records;
    yield END;
  }
  for await (const batch of inBatches(ended(), clock)) {
    await runInBackground(writer.addAll(batch), clock);
    for (const chunk of writer.takeChunks()) await sink(chunk);
  }
  writer.endChunk();
  for (const chunk of writer.takeChunks()) await sink(chunk);
}

class RecordWriter {
  #chunks: Buffer[] = [];
  #buffer = Buffer.allocUnsafe(FIRST_CHUNK_BYTES);
  /** The part of the buffer that is not in `#chunks` yet. */
  #start = 0;
  #end = MAGIC.copy(this.#buffer);
  /** A record begins with its length, so the pieces of a joined state wait here, outside the heap. */
  readonly #pieces: Buffer[] = [];
  #joinedBytes = 0;

  constructor(private readonly splitsState: boolean) {}

  *addAll(records: readonly StateRecord[]): Work<void> {
    for (const [key, value] of records) {
      if (key !== RecordKind.state) {
        this.#writePieces();
        this.#write(key, value);
      } else if (value !== "") {
        if (this.splitsState) this.#write(key, value);
        else this.#hold(Buffer.from(value));
        yield;
      }
    }
  }

  /** Returns the complete chunks, or else an empty one: the sink notes the progress, and can cancel. */
  takeChunks(): Buffer[] {
    return this.#chunks.length === 0 ? [Buffer.alloc(0)] : this.#chunks.splice(0);
  }

  #hold(piece: Buffer): void {
    this.#pieces.push(piece);
    this.#joinedBytes += piece.length;
    if (this.#joinedBytes <= constants.MAX_STRING_LENGTH) return;
    throw new RangeError(
      "the state has over 512 MiB when encoded, which earlier versions of raft-node cannot restore: upgrade and start all members, and then send a command",
    );
  }

  #writePieces(): void {
    if (this.#pieces.length === 0) return;
    this.#write(RecordKind.state, "", this.#joinedBytes);
    this.endChunk();
    this.#chunks = this.#chunks.concat(this.#pieces.splice(0));
  }

  /** @param laterBytes the size of the rest of the value */
  #write(key: string, value: string, laterBytes = 0): void {
    const valueBytes = Buffer.byteLength(value);
    const recordBytes = LENGTHS_BYTES + key.length + valueBytes;
    if (this.#end + recordBytes > this.#buffer.length) {
      this.endChunk();
      this.#buffer = Buffer.allocUnsafe(Math.max(CHUNK_BYTES, recordBytes));
      this.#start = 0;
      this.#end = 0;
    }
    const buffer = this.#buffer;
    this.#end = buffer.writeUInt32BE(valueBytes + laterBytes, buffer.writeUInt16BE(key.length, this.#end));
    this.#end += buffer.write(key, this.#end, "latin1");
    this.#end += buffer.write(value, this.#end);
  }

  endChunk(): void {
    for (let at = this.#start; at < this.#end; at += CHUNK_BYTES)
      this.#chunks.push(this.#buffer.subarray(at, Math.min(at + CHUNK_BYTES, this.#end)));
    this.#start = this.#end;
  }
}

/**
 * Yields the records that each chunk completes, and the pieces of a state in memory as they arrive. It keeps no reference to a
 * chunk after asking for the next one.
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
  /** The bytes that are still missing from a record of a state in memory. In earlier formats, it has the whole state. */
  #stateBytes = 0;
  readonly #utf8 = new StringDecoder();

  read(chunk: Uint8Array): StateRecord[] {
    const bytes = this.#append(chunk);
    const records: StateRecord[] = [];
    if (!this.#hasMagic && bytes.length < MAGIC.length) return records;
    let at = this.#hasMagic ? 0 : this.#checkMagic(bytes);
    if (this.#stateBytes > 0) at = this.#readPiece(bytes, at, records);
    while (!this.isComplete && at + LENGTHS_BYTES <= bytes.length) {
      const keyAt = at + LENGTHS_BYTES;
      const valueAt = keyAt + bytes.readUInt16BE(at);
      const end = valueAt + bytes.readUInt32BE(at + 2);
      if (valueAt === keyAt + 1 && bytes[keyAt] === RecordKind.state.charCodeAt(0)) {
        this.#stateBytes = end - valueAt;
        at = this.#readPiece(bytes, valueAt, records);
        continue;
      }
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

  /** Returns the position behind the piece. */
  #readPiece(bytes: Buffer, at: number, records: StateRecord[]): number {
    const piece = bytes.subarray(at, at + this.#stateBytes);
    this.#stateBytes -= piece.length;
    records.push([RecordKind.state, this.#utf8.write(piece)]);
    return at + piece.length;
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
