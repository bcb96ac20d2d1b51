// The encoding of records, changes and range entries. The encoders produce the same bytes as protobuf-es, but write them in place,
// and need no intermediate messages.

import { BinaryReader } from "@bufbuild/protobuf/wire";
import { KvPastPageSchema, type KvRecord, KvRecordSchema } from "../../../gen/records/store_pb.js";
import { NO_BYTES } from "../../../raft/core/messages.js";
import { decodeMessage } from "../../../util/protobuf/codec.js";
import { binaryKey, keyLength, keyText } from "../kv-key.js";
import type { KeyRecord } from "../kv-record.js";

// Field number and wire type.
const RECORD_VALUE = (1 << 3) | 2;
const RECORD_CREATE_REVISION = 2 << 3;
const RECORD_MOD_REVISION = 3 << 3;
const RECORD_VERSION = 4 << 3;
const RECORD_LEASE_ID = 5 << 3;
const RECORD_LONG_KEY = (6 << 3) | 2;
const RANGE_ENTRY = (2 << 3) | 2;
const ENTRY_KEY = (1 << 3) | 2;
const ENTRY_CREATE_REVISION = 2 << 3;
const ENTRY_MOD_REVISION = 3 << 3;
const ENTRY_VERSION = 4 << 3;
const ENTRY_VALUE = (5 << 3) | 2;
const ENTRY_LEASE = 6 << 3;
const HISTORY_CHANGE = (1 << 3) | 2;
const HISTORY_REVISION = 1 << 3;
const HISTORY_KEY = (2 << 3) | 2;
const HISTORY_PREVIOUS = (3 << 3) | 2;

/** Returns the number of bytes that `putRecord` writes. */
export function recordBytes(record: KvRecord): number {
  return (
    fieldBytes(record.value.length) +
    numberBytes(record.createRevision) +
    numberBytes(record.modRevision) +
    numberBytes(record.version) +
    numberBytes(record.leaseId) +
    fieldBytes(record.longKey?.length ?? 0)
  );
}

/** Writes a record that has no unknown fields. */
export function putRecord(target: Uint8Array, offset: number, record: KvRecord): void {
  let at = putBytes(target, offset, RECORD_VALUE, record.value);
  at = putNumber(target, at, RECORD_CREATE_REVISION, record.createRevision);
  at = putNumber(target, at, RECORD_MOD_REVISION, record.modRevision);
  at = putNumber(target, at, RECORD_VERSION, record.version);
  at = putNumber(target, at, RECORD_LEASE_ID, record.leaseId);
  putBytes(target, at, RECORD_LONG_KEY, record.longKey ?? NO_BYTES);
}

/** Decodes the output of `putRecord`, with views into `bytes`. @throws the errors of `fromBinary` */
export function readRecord(bytes: Uint8Array): KvRecord {
  return decodeMessage(KvRecordSchema, bytes);
}

/** Encodes the field `kvs` of etcd's RangeResponse. @param entries have keys in the form of `binaryKey` */
export function encodeRangeEntries(entries: readonly KeyRecord[], keysOnly: boolean): Uint8Array {
  const sizes = entries.map(
    ({ key, record }) =>
      fieldBytes(key.length) +
      numberBytes(record.createRevision) +
      numberBytes(record.modRevision) +
      numberBytes(record.version) +
      (keysOnly ? 0 : fieldBytes(record.value.length)) +
      numberBytes(record.leaseId),
  );
  const target = Buffer.allocUnsafe(sizes.reduce((sum, size) => sum + 1 + varintBytes(size) + size, 0));
  let at = 0;
  let index = 0;
  for (const { key, record } of entries) {
    at = putVarint(target, putTag(target, at, RANGE_ENTRY), sizes[index++] ?? 0);
    at = putVarint(target, putTag(target, at, ENTRY_KEY), key.length);
    for (let unit = 0; unit < key.length; unit += 1) target[at++] = key.charCodeAt(unit);
    at = putNumber(target, at, ENTRY_CREATE_REVISION, record.createRevision);
    at = putNumber(target, at, ENTRY_MOD_REVISION, record.modRevision);
    at = putNumber(target, at, ENTRY_VERSION, record.version);
    if (!keysOnly) at = putBytes(target, at, ENTRY_VALUE, record.value);
    at = putNumber(target, at, ENTRY_LEASE, record.leaseId);
  }
  return target;
}

/** A KvPastChange, with its key as text. */
export interface HistoryChange {
  readonly revision: bigint;
  readonly key: string;
  readonly previous?: KvRecord | undefined;
}

/** Returns the number of bytes that `putHistoryChange` writes. */
export function historyChangeBytes(revision: bigint, key: string, previous: KvRecord | undefined): number {
  const bytes = historyChangeBodyBytes(revision, keyLength(key), previous);
  return 1 + varintBytes(bytes) + bytes;
}

function historyChangeBodyBytes(revision: bigint, keySize: number, previous: KvRecord | undefined): number {
  const previousBytes = previous === undefined ? 0 : recordBytes(previous);
  return numberBytes(revision) + fieldBytes(keySize) + fieldBytes(previousBytes);
}

/** Writes one change of a KvPastPage, and returns its end offset. */
export function putHistoryChange(
  target: Buffer,
  offset: number,
  revision: bigint,
  key: string,
  previous: KvRecord | undefined,
): number {
  const keySize = keyLength(key);
  const bytes = historyChangeBodyBytes(revision, keySize, previous);
  let at = putVarint(target, putTag(target, offset, HISTORY_CHANGE), bytes);
  at = putNumber(target, at, HISTORY_REVISION, revision);
  if (key !== "") at = putVarint(target, putTag(target, at, HISTORY_KEY), keySize);
  at += target.write(binaryKey(key), at, "latin1");
  if (previous === undefined) return at;
  const previousBytes = recordBytes(previous);
  at = putVarint(target, putTag(target, at, HISTORY_PREVIOUS), previousBytes);
  putRecord(target, at, previous);
  return at + previousBytes;
}

/** Decodes the changes of a KvPastPage, with views into `bytes`. @throws the errors of `fromBinary` */
export function readHistoryChanges(bytes: Uint8Array): readonly HistoryChange[] {
  return decodeMessage(KvPastPageSchema, bytes).changes.map(({ revision, key, previous }) => ({
    revision,
    key: keyText(key),
    previous,
  }));
}

/** Returns the lease of an encoded record, or 0n. It avoids decoding, because it runs for every record when a store is opened. */
export function leaseIdOf(record: Uint8Array): bigint {
  let at = 0;
  // The only length-delimited fields are the value, which comes first, and the long key, which comes last.
  if (record[0] === RECORD_VALUE) {
    let length = 0;
    for (let unit = 1, byte = 0x80; byte >= 0x80; unit *= 0x80) {
      at += 1;
      byte = record[at] ?? 0;
      length += (byte % 0x80) * unit;
    }
    at += 1 + length;
  }
  while (at < record.length && record[at] !== RECORD_LONG_KEY) {
    if (record[at] === RECORD_LEASE_ID) return BigInt(new BinaryReader(record.subarray(at + 1)).uint64());
    do at += 1;
    while ((record[at] ?? 0) >= 0x80);
    at += 1;
  }
  return 0n;
}

/** Empty and zero fields are omitted. */
function fieldBytes(length: number): number {
  return length === 0 ? 0 : 1 + varintBytes(length) + length;
}

function numberBytes(value: bigint): number {
  return value === 0n ? 0 : 1 + varintBytes(value);
}

function putBytes(target: Uint8Array, offset: number, tag: number, bytes: Uint8Array): number {
  if (bytes.length === 0) return offset;
  const at = putVarint(target, putTag(target, offset, tag), bytes.length);
  target.set(bytes, at);
  return at + bytes.length;
}

function putNumber(target: Uint8Array, offset: number, tag: number, value: bigint): number {
  return value === 0n ? offset : putVarint(target, putTag(target, offset, tag), value);
}

function putTag(target: Uint8Array, offset: number, tag: number): number {
  target[offset] = tag;
  return offset + 1;
}

function varintBytes(value: bigint | number): number {
  let small = Number(value);
  // The value is too large to be exact as a number.
  if (small > Number.MAX_SAFE_INTEGER) return 1 + varintBytes(BigInt(value) >> 7n);
  let bytes = 1;
  for (; small >= 0x80; small = Math.floor(small / 0x80)) bytes += 1;
  return bytes;
}

function putVarint(target: Uint8Array, offset: number, value: bigint | number): number {
  let small = Number(value);
  if (small > Number.MAX_SAFE_INTEGER) {
    const large = BigInt(value);
    target[offset] = Number(large & 0x7fn) | 0x80;
    return putVarint(target, offset + 1, large >> 7n);
  }
  let at = offset;
  for (; small >= 0x80; small = Math.floor(small / 0x80)) {
    target[at] = (small % 0x80) | 0x80;
    at += 1;
  }
  target[at] = small;
  return at + 1;
}
