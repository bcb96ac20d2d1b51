// The keys of the log's environment. Entry keys sort in index order.

import type { LogIndex } from "../../../core/types.js";

/** Incremented when a program could no longer read, or would misread, the files of the previous version. */
export const FORMAT_VERSION = 1;
/** The format version of files that hold groups other than group 0. */
export const GROUPS_FORMAT_VERSION = 2;

/** An index that no entry can have. Files of `GROUPS_FORMAT_VERSION` store an empty marker there. */
export const GROUPS_MARK: LogIndex = 0n;

/** Returns why this program cannot read a log of this version, or undefined if it can. */
export function unknownFormat(version: bigint): string | undefined {
  if (version === BigInt(FORMAT_VERSION) || version === BigInt(GROUPS_FORMAT_VERSION)) return undefined;
  return `the log has format version ${version}, this program reads versions ${FORMAT_VERSION} and ${GROUPS_FORMAT_VERSION}`;
}

/** The keys of the metadata records, which are stored in the environment's root database. */
export const RECORD_KEYS = Object.freeze({
  format: "/raft/format",
  identity: "/raft/identity",
  firstIndex: "/raft/first_index",
  lastIndex: "/raft/last_index",
  boundary: "/raft/boundary",
  hardState: "/raft/hard_state",
  confState: "/raft/conf_state",
  snapshot: "/raft/snapshot",
});

export type RecordKey = (typeof RECORD_KEYS)[keyof typeof RECORD_KEYS];

/** The keys of the metadata records of all groups except group 0. */
export const GROUP_RECORD_KEYS = Object.freeze({
  /** The positions and hard state at one moment. Entries appended since then supply the rest. */
  state: "/raft/state",
  confState: RECORD_KEYS.confState,
  snapshot: RECORD_KEYS.snapshot,
  /** The tombstone: the only record of a group that was removed from this folder. */
  removed: "/raft/removed",
});

export type GroupRecordKey = (typeof GROUP_RECORD_KEYS)[keyof typeof GROUP_RECORD_KEYS];

const RECORD_KEY_BYTES = new Map<string, Buffer>(
  [...Object.values(RECORD_KEYS), ...Object.values(GROUP_RECORD_KEYS)].map((key) => [key, Buffer.from(key)]),
);

/** Returns the bytes of a key. The caller must not modify them. */
export function recordKeyBytes(key: RecordKey | GroupRecordKey): Buffer {
  return RECORD_KEY_BYTES.get(key) ?? Buffer.from(key);
}

/**
 * Entries have their own named database, so they are always appended at the right edge of a tree. Pages then fill up, instead of
 * being split in half in front of the metadata records.
 */
export const ENTRIES_DATABASE = "entries";

const ENTRY_PREFIX = Buffer.from("/raft/entry/");
export const ENTRY_KEY_BYTES = ENTRY_PREFIX.length + 8;

/** Returns a new buffer with an entry's key: `/raft/entry/` and the index as 8 big-endian bytes. */
export function entryKey(index: LogIndex): Buffer {
  const key = Buffer.allocUnsafeSlow(ENTRY_KEY_BYTES);
  ENTRY_PREFIX.copy(key);
  key.writeBigUInt64BE(index, ENTRY_PREFIX.length);
  return key;
}

const scratch = entryKey(0n);
const scratchView = new DataView(scratch.buffer, scratch.byteOffset, scratch.byteLength);

/** Like `entryKey`, but the next call overwrites the buffer. Pass it only to functions that copy the key before they return. */
export function transientEntryKey(index: LogIndex): Buffer {
  scratchView.setBigUint64(ENTRY_PREFIX.length, index);
  return scratch;
}

/** Returns the index in an entry's key, or undefined if the bytes are not such a key. */
export function entryKeyIndex(key: Buffer): LogIndex | undefined {
  if (key.length !== ENTRY_KEY_BYTES) return undefined;
  for (let at = 0; at < ENTRY_PREFIX.length; at += 1) if (key[at] !== ENTRY_PREFIX[at]) return undefined;
  return key.readBigUInt64BE(ENTRY_PREFIX.length);
}

/** Returns the human-readable form of an entry's key. */
export function entryKeyName(index: LogIndex): string {
  return `/raft/entry/${index}`;
}
