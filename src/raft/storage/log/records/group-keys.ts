// The keys of all groups except group 0, which share one database. Each group's metadata records come first. The entries of all
// groups follow in write order, so that writes to many groups fill the same few pages.

import type { GroupId, LogIndex } from "../../../core/types.js";
import { type GroupRecordKey, recordKeyBytes } from "./keys.js";
import { type Run, readRunCount, runCountBytes } from "./run.js";

export const GROUPS_DATABASE = "groups";

const RECORD_MARK = 0x67; // g
const ENTRY_MARK = 0x6c; // l
const RECORD_NAME_AT = 9;
const COUNT_AT = 25;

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

/**
 * Returns the key of a run: `l`, the sequence number of its last entry across all groups, the group's id, that entry's index, and
 * the count.
 */
export function groupEntryKey(sequence: number, groupId: GroupId, index: LogIndex, count = 1): Buffer {
  const key = Buffer.allocUnsafe(COUNT_AT + runCountBytes(count));
  key[0] = ENTRY_MARK;
  key.writeUInt32BE(Math.floor(sequence / 0x1_0000_0000), 1);
  key.writeUInt32BE(sequence % 0x1_0000_0000, 5);
  key.writeBigUInt64BE(groupId, 9);
  key.writeBigUInt64BE(index, 17);
  if (count > 1) key.writeUInt16BE(count, COUNT_AT);
  return key;
}

export interface GroupEntryKey extends Run {
  readonly kind: "entry";
  /** The sequence number of the last entry. Those of a run are consecutive. */
  readonly sequence: number;
  readonly groupId: GroupId;
}

/** Returns the sequence number that the entry at `index` has in this run. */
export function sequenceIn(run: GroupEntryKey, index: LogIndex): number {
  return run.sequence - Number(run.index - index);
}

export type GroupKey =
  { readonly kind: "record"; readonly groupId: GroupId; readonly name: string } | GroupEntryKey;

/** Parses a key of the database. Returns undefined if it has no known format. */
export function readGroupKey(bytes: Buffer): GroupKey | undefined {
  if (bytes[0] === RECORD_MARK && bytes.length > RECORD_NAME_AT) {
    const name = bytes.toString("latin1", RECORD_NAME_AT);
    return { kind: "record", groupId: bytes.readBigUInt64BE(1), name };
  }
  const count = readRunCount(bytes, COUNT_AT);
  if (bytes[0] !== ENTRY_MARK || count === undefined) return undefined;
  const sequence = bytes.readUInt32BE(1) * 0x1_0000_0000 + bytes.readUInt32BE(5);
  if (!Number.isSafeInteger(sequence)) return undefined;
  return {
    kind: "entry",
    sequence,
    groupId: bytes.readBigUInt64BE(9),
    index: bytes.readBigUInt64BE(17),
    count,
  };
}

/** Returns the human-readable name of a group's record or entry. */
export function groupKeyName(groupId: GroupId, name: string): string {
  return groupId === 0n ? name : `/group/${groupId}${name}`;
}
