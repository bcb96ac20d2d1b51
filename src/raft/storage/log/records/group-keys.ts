// The keys of all groups except group 0, which share one database. Each group's metadata records come first. The entries of all
// groups follow in write order, so that writes to many groups fill the same few pages.

import type { GroupId, LogIndex } from "../../../core/types.js";
import { type GroupRecordKey, recordKeyBytes } from "./keys.js";

export const GROUPS_DATABASE = "groups";

const RECORD_MARK = 0x67; // g
const ENTRY_MARK = 0x6c; // l
const RECORD_NAME_AT = 9;
const ENTRY_KEY_BYTES = 25;

/** Returns the key of a group's record: `g`, the group's id, and the record's name. */
export function groupRecordKey(groupId: GroupId, key: GroupRecordKey): Buffer {
  const name = recordKeyBytes(key);
  const bytes = Buffer.allocUnsafeSlow(RECORD_NAME_AT + name.length);
  bytes[0] = RECORD_MARK;
  bytes.writeBigUInt64BE(groupId, 1);
  name.copy(bytes, RECORD_NAME_AT);
  return bytes;
}

/** The start keys of the records of all groups, and of the entries that follow them. */
export const FIRST_RECORD = Buffer.from([RECORD_MARK]);
export const FIRST_ENTRY = Buffer.from([ENTRY_MARK]);

/** Returns a new buffer with an entry's key: `l`, its sequence number across all groups, the group's id, and its index. */
export function groupEntryKey(sequence: number, groupId: GroupId, index: LogIndex): Buffer {
  return Buffer.from(transientGroupEntryKey(sequence, groupId, index));
}

const scratch = Buffer.allocUnsafeSlow(ENTRY_KEY_BYTES);
scratch[0] = ENTRY_MARK;
const scratchView = new DataView(scratch.buffer, scratch.byteOffset, scratch.byteLength);

/** Like `groupEntryKey`, but the next call overwrites the buffer. Pass it only to functions that copy the key before they return. */
export function transientGroupEntryKey(sequence: number, groupId: GroupId, index: LogIndex): Buffer {
  scratchView.setUint32(1, sequence / 0x1_0000_0000);
  scratchView.setUint32(5, sequence % 0x1_0000_0000);
  scratchView.setBigUint64(9, groupId);
  scratchView.setBigUint64(17, index);
  return scratch;
}

export interface GroupEntryKey {
  readonly kind: "entry";
  readonly sequence: number;
  readonly groupId: GroupId;
  readonly index: LogIndex;
}

export type GroupKey =
  { readonly kind: "record"; readonly groupId: GroupId; readonly name: string } | GroupEntryKey;

/** Parses a key of the database. Returns undefined if it has no known format. */
export function readGroupKey(bytes: Buffer): GroupKey | undefined {
  if (bytes[0] === RECORD_MARK && bytes.length > RECORD_NAME_AT) {
    const name = bytes.toString("latin1", RECORD_NAME_AT);
    return { kind: "record", groupId: bytes.readBigUInt64BE(1), name };
  }
  if (bytes[0] !== ENTRY_MARK || bytes.length !== ENTRY_KEY_BYTES) return undefined;
  const sequence = bytes.readUInt32BE(1) * 0x1_0000_0000 + bytes.readUInt32BE(5);
  if (!Number.isSafeInteger(sequence)) return undefined;
  return { kind: "entry", sequence, groupId: bytes.readBigUInt64BE(9), index: bytes.readBigUInt64BE(17) };
}

/** Returns the human-readable name of a group's record or entry. */
export function groupKeyName(groupId: GroupId, name: string): string {
  return groupId === 0n ? name : `/group/${groupId}${name}`;
}
