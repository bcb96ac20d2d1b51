// The database shared by all groups except group 0. Stores and reads their records and entries, and deletes dead entries.

import type { GroupId, LogIndex } from "../../core/types.js";
import type { GroupChange, PreparedChange } from "./group-change.js";
import { groupRecordKey, transientGroupEntryKey } from "./records/group-keys.js";
import { GROUP_RECORD_KEYS, type GroupRecordKey } from "./records/keys.js";
import { groupChecksum, type RecordMemory, sealRecord, writeEntryRecord } from "./records/record-codec.js";
import { encodeGroupState } from "./records/record-values.js";
import type { SharedLog } from "./shared-log.js";

/** A record or an entry of a group. */
export interface StoredItem {
  readonly key: Buffer;
  readonly value: Buffer;
}

/**
 * The part of lmdb's `Database` that is used here. lmdb's own declarations fail without `skipLibCheck`, and this package's must
 * not.
 */
interface SharedDatabase {
  put(key: Buffer, value: Buffer): unknown;
  remove(key: Buffer): unknown;
  getKeys(options: { readonly start: Buffer; readonly limit: number }): Iterable<Buffer>;
  getBinaryFast(key: Buffer): Buffer | undefined;
  getRange(options: { readonly start: Buffer; readonly limit: number }): Iterable<StoredItem>;
  getStats(): object;
}

export class GroupStore {
  constructor(
    private readonly database: SharedDatabase,
    private readonly log: SharedLog,
  ) {}

  /** Whether keys are waiting to be deleted, even without new writes. */
  get isCollecting(): boolean {
    return this.log.isCollecting;
  }

  prepare(changes: readonly GroupChange[], memory: RecordMemory, start: number): PreparedChange {
    const { nextSequence } = this.log;
    const ends: number[] = [];
    const records: StoredItem[] = [];
    let end = start;
    for (const change of changes) {
      const { groupId, entries, hardState } = change;
      if (change.tombstone !== undefined) continue;
      const group = this.log.groupOf(groupId);
      const { checksum } = group;
      const last = entries.at(-1);
      for (const entry of entries) {
        end = writeEntryRecord(entry, memory, end, checksum, entry === last ? hardState : undefined);
        ends.push(end);
      }
      this.log.write(group, change);
      if (change.hasNewState === true || change.records.size > 0) {
        records.push(...groupRecords(change, this.log.nextSequence, checksum));
      }
    }
    this.log.grew(end - start);
    for (const { groupId, tombstone } of changes) if (tombstone !== undefined) this.log.remove(groupId);
    const put = (): void => {
      this.#putEntries(changes, memory, start, ends, nextSequence);
      this.putItems(records);
      for (const { groupId, tombstone, hasReturned } of changes) {
        if (tombstone !== undefined) this.#remove(groupId, tombstone);
        else if (hasReturned === true)
          this.database.remove(groupRecordKey(groupId, GROUP_RECORD_KEYS.removed));
      }
    };
    return { end, put };
  }

  /** Puts the entries, whose records are contiguous in memory from `start`. */
  #putEntries(
    changes: readonly GroupChange[],
    { bytes }: RecordMemory,
    start: number,
    ends: readonly number[],
    firstSequence: number,
  ): void {
    let at = 0;
    bytes.start = start;
    for (const { groupId, entries, tombstone } of changes) {
      if (tombstone !== undefined) continue;
      for (const { index } of entries) {
        bytes.end = ends[at] ?? start;
        this.database.put(transientGroupEntryKey(firstSequence + at, groupId, index), bytes);
        bytes.start = bytes.end;
        at += 1;
      }
    }
  }

  /** Returns up to `limit` keys of entries that no longer belong to any log. Pass them to `remove` to delete them. */
  collect(limit: number): Buffer[] {
    return this.log.collect(limit, (start, count) => this.database.getKeys({ start, limit: count }));
  }

  remove(key: Buffer): void {
    this.database.remove(key);
  }

  /** Reads an entry's record without copying it. The result is valid only until the next read. */
  readTransient(groupId: GroupId, index: LogIndex): Buffer | undefined {
    const sequence = this.log.positionOf(groupId, index);
    if (sequence === undefined) return undefined;
    return this.database.getBinaryFast(transientGroupEntryKey(sequence, groupId, index));
  }

  /**
   * Reads up to `limit` raw items from the key `start` on, and stops early once it has read `maxBytes`. To continue, call it
   * again with a key after the last item.
   */
  readItems(start: Buffer, limit: number, maxBytes: number): StoredItem[] {
    const items: StoredItem[] = [];
    let bytes = 0;
    for (const item of this.database.getRange({ start, limit })) {
      items.push(item);
      bytes += item.value.length;
      if (bytes >= maxBytes) break;
    }
    return items;
  }

  /** Passes items to lmdb. Must be called inside a batch. */
  putItems(items: readonly StoredItem[]): void {
    for (const { key, value } of items) this.database.put(key, value);
  }

  getStats(): object {
    return this.database.getStats();
  }

  #remove(groupId: GroupId, tombstone: Uint8Array): void {
    for (const key of Object.values(GROUP_RECORD_KEYS)) this.database.remove(groupRecordKey(groupId, key));
    const record = sealRecord(GROUP_RECORD_KEYS.removed, tombstone, groupChecksum(groupId));
    this.database.put(groupRecordKey(groupId, GROUP_RECORD_KEYS.removed), record);
  }
}

/** @param sequence the sequence number of the next entry to be written */
function groupRecords(change: GroupChange, sequence: number, checksum: number): StoredItem[] {
  const { groupId, extent, hardState } = change;
  const records: StoredItem[] = [];
  const add = (key: GroupRecordKey, payload: Uint8Array): void => {
    records.push({ key: groupRecordKey(groupId, key), value: sealRecord(key, payload, checksum) });
  };
  if (change.hasNewState === true) {
    add(GROUP_RECORD_KEYS.state, encodeGroupState({ sequence, extent, hardState }));
  }
  const { confState, snapshot } = GROUP_RECORD_KEYS;
  for (const key of [confState, snapshot]) {
    const payload = change.records.get(key);
    if (payload !== undefined) add(key, payload);
  }
  return records;
}
