// The rows of the records and of the two indexes into the change log.

import type { KvRecord } from "../../../gen/records/store_pb.js";
import type { RowCodec } from "./buffered-table.js";
import { type LogPosition, positionKey } from "./change-pages.js";
import { putRecord, readRecord, recordBytes } from "./kv-wire.js";

export const RECORD_CODEC: RowCodec<KvRecord> = {
  table: "records",
  bytes: recordBytes,
  put: putRecord,
  read: (body) => readRecord(body),
};

/** These rows have no value, because the key holds all information (see `versionKey`). */
export const VERSION_CODEC: RowCodec<true> = {
  table: "versions",
  bytes: () => 0,
  put: () => {},
  read: () => true,
};

/** The value is a revision from which on the row is not needed. */
export const DELETION_CODEC: RowCodec<bigint> = {
  table: "deletions",
  bytes: () => 8,
  put: (target, offset, revision) => void target.writeBigUInt64BE(revision, offset),
  read: (body) => new DataView(body.buffer, body.byteOffset).getBigUint64(0),
};

/** The length comes first, so that the rows of one key are adjacent whatever bytes the keys have. */
export function versionPrefix(stored: string): string {
  return String.fromCharCode(stored.length >> 8, stored.length & 0xff) + stored;
}

/** Returns the index key of a change that replaced a record of this key. */
export function versionKey(stored: string, change: LogPosition): string {
  return versionPrefix(stored) + positionKey(change);
}
