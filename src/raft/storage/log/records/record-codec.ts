// The on-disk format of records. Each starts with a CRC-32 that also covers its location, so that a record under the wrong key is
// detected just like a flipped bit.

import type { Entry, HardState } from "../../../../gen/eraftpb_pb.js";
import { crc32 } from "../../../../util/checksum.js";
import { NO_BYTES, newHardState } from "../../../core/messages.js";
import type { GroupId, LogIndex } from "../../../core/types.js";
import { type GroupRecordKey, RECORD_KEYS, type RecordKey, recordKeyBytes } from "./keys.js";

const CRC_BYTES = 4;

type RecordName = RecordKey | GroupRecordKey;

/** The checksum of each key, which seeds the checksum of its record. */
const KEY_CHECKSUMS: ReadonlyMap<string, number> = new Map(
  Object.values(RECORD_KEYS).map((key) => [key, crc32(recordKeyBytes(key))]),
);

/** Returns the seed for the checksums of a group's records and entries. The seed of group 0 is 0. */
export function groupChecksum(groupId: GroupId): number {
  if (groupId === 0n) return 0;
  groupIdView.setBigUint64(0, groupId);
  return crc32(groupIdBytes);
}

const groupIdBytes = new Uint8Array(8);
const groupIdView = new DataView(groupIdBytes.buffer);

function keyChecksum(key: RecordName, group: number): number {
  return (group === 0 ? KEY_CHECKSUMS.get(key) : undefined) ?? crc32(recordKeyBytes(key), group);
}

/**
 * Encodes a metadata record: the checksum of key and payload, then the payload. The result is never modified.
 * @param group the {@link groupChecksum} of the record's group
 */
export function sealRecord(key: RecordName, payload: Uint8Array, group = 0): Buffer {
  const record = Buffer.allocUnsafe(CRC_BYTES + payload.length);
  record.set(payload, CRC_BYTES);
  record.writeUInt32BE(crc32(payload, keyChecksum(key, group)), 0);
  return record;
}

/** Returns the payload of a metadata record, or undefined if it is damaged or was sealed under another key. */
export function unsealRecord(key: RecordName, record: Uint8Array, group = 0): Uint8Array | undefined {
  if (record.length < CRC_BYTES) return undefined;
  const payload = record.subarray(CRC_BYTES);
  const stored = Buffer.from(record.buffer, record.byteOffset, CRC_BYTES).readUInt32BE(0);
  return stored === crc32(payload, keyChecksum(key, group)) ? payload : undefined;
}

// Entry layout: checksum of the rest, index, term, type, flags, context length, context, data. Except in group 0, the last entry
// of a write is followed by the hard state, which then needs no record of its own. The type takes four bytes because protobuf
// preserves enum values that this program does not know yet.
const INDEX_AT = 4;
const TERM_AT = 12;
const TYPE_AT = 20;
const FLAGS_AT = 24;
const CONTEXT_LENGTH_AT = 25;
/** Bytes of an entry record before its context and data. */
export const ENTRY_HEADER_BYTES = 29;
const SYNC_LOG_FLAG = 1;
const HARD_STATE_FLAG = 2;
export const HARD_STATE_BYTES = 24;

export function entryRecordBytes(entry: Entry): number {
  return ENTRY_HEADER_BYTES + entry.context.length + entry.data.length;
}

/**
 * Writes the record of `entry` at `offset`, and returns its end offset. The record takes {@link entryRecordBytes} bytes, plus
 * {@link HARD_STATE_BYTES} if it has a hard state.
 */
export function writeEntryRecord(
  entry: Entry,
  { bytes, view }: RecordMemory,
  offset: number,
  group = 0,
  hardState?: HardState,
): number {
  const { context, data } = entry;
  const contextAt = offset + ENTRY_HEADER_BYTES;
  let end = contextAt + context.length + data.length;
  view.setBigUint64(offset + INDEX_AT, entry.index);
  view.setBigUint64(offset + TERM_AT, entry.term);
  view.setInt32(offset + TYPE_AT, entry.entryType);
  let flags = entry.syncLog ? SYNC_LOG_FLAG : 0;
  if (hardState !== undefined) {
    flags |= HARD_STATE_FLAG;
    view.setBigUint64(end, hardState.term);
    view.setBigUint64(end + 8, hardState.vote);
    view.setBigUint64(end + 16, hardState.commit);
    end += HARD_STATE_BYTES;
  }
  view.setUint8(offset + FLAGS_AT, flags);
  view.setUint32(offset + CONTEXT_LENGTH_AT, context.length);
  if (context.length > 0) bytes.set(context, contextAt);
  if (data.length > 0) bytes.set(data, contextAt + context.length);
  view.setUint32(offset, crc32(bytes.subarray(offset + INDEX_AT, end), group));
  return end;
}

/** The reason why an entry's record is unusable. "checksum" includes a record stored under another entry's key. */
export type EntryRecordProblem = "checksum" | "malformed";

/** Returns why the record is not a valid entry at `index`, or undefined if it is. */
export function entryRecordProblem(
  index: LogIndex,
  record: Buffer,
  group = 0,
): EntryRecordProblem | undefined {
  if (record.length < ENTRY_HEADER_BYTES) return "checksum";
  if (record.readUInt32BE(0) !== crc32(record.subarray(INDEX_AT), group)) return "checksum";
  if (record.readBigUInt64BE(INDEX_AT) !== index) return "checksum";
  if (record.readUInt32BE(CONTEXT_LENGTH_AT) > record.length - ENTRY_HEADER_BYTES - trailerBytes(record)) {
    return "malformed";
  }
  return undefined;
}

function trailerBytes(record: Buffer): number {
  return (record.readUInt8(FLAGS_AT) & HARD_STATE_FLAG) === 0 ? 0 : HARD_STATE_BYTES;
}

/** Returns the hard state that was written with an entry, if any. */
export function entryRecordHardState(record: Buffer): HardState | undefined {
  if (trailerBytes(record) === 0) return undefined;
  const at = record.length - HARD_STATE_BYTES;
  return newHardState(
    record.readBigUInt64BE(at),
    record.readBigUInt64BE(at + 8),
    record.readBigUInt64BE(at + 16),
  );
}

/** Returns the index stored in a record, without checking that the record is intact. */
export function entryRecordIndex(record: Buffer): LogIndex | undefined {
  return record.length < ENTRY_HEADER_BYTES ? undefined : record.readBigUInt64BE(INDEX_AT);
}

/** Returns the term in a record that has passed {@link entryRecordProblem}. */
export function entryRecordTerm(record: Buffer): bigint {
  return record.readBigUInt64BE(TERM_AT);
}

/** Decodes a valid entry record. The entry's bytes are views of the record, so the caller must not reuse it. */
export function readEntryRecord(record: Buffer): Entry {
  const contextLength = record.readUInt32BE(CONTEXT_LENGTH_AT);
  const contextAt = record.byteOffset + ENTRY_HEADER_BYTES;
  const dataLength = record.length - ENTRY_HEADER_BYTES - contextLength - trailerBytes(record);
  return {
    $typeName: "eraftpb.Entry",
    entryType: record.readInt32BE(TYPE_AT),
    term: record.readBigUInt64BE(TERM_AT),
    index: record.readBigUInt64BE(INDEX_AT),
    data: new Uint8Array(record.buffer, contextAt + contextLength, dataLength),
    context: contextLength === 0 ? NO_BYTES : new Uint8Array(record.buffer, contextAt, contextLength),
    syncLog: (record.readUInt8(FLAGS_AT) & SYNC_LOG_FLAG) !== 0,
  };
}

/** A buffer into which the records of a batch are encoded. */
export interface RecordMemory {
  /** When given this as a value, lmdb stores only `[start, end)`. That is cheaper than creating a view for each record. */
  readonly bytes: Buffer & { start: number; end: number };
  readonly view: DataView;
}

export function newRecordMemory(size: number): RecordMemory {
  const bytes = Buffer.allocUnsafeSlow(size);
  return { bytes: Object.assign(bytes, { start: 0, end: size }), view: new DataView(bytes.buffer) };
}
