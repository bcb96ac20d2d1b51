// The log's only interface to lmdb: opens an environment with safe options, writes one batch at a time, and reads entries.

import { type Database, open, type RootDatabase } from "lmdb";
import type { Entry } from "../../../gen/eraftpb_pb.js";
import { InvariantViolation } from "../../core/errors.js";
import { entrySize } from "../../core/messages.js";
import type { GroupId, LogIndex } from "../../core/types.js";
import { environmentOptions } from "../lmdb/environment-options.js";
import { type FileUsage, fileUsage } from "../lmdb/file-usage.js";
import { WrittenFile } from "../lmdb/written-file.js";
import { damagedRecord, missingEntry } from "../storage-fault.js";
import type { GroupChange, PreparedChange } from "./group-change.js";
import { GroupStore, type StoredItem } from "./group-store.js";
import { GROUPS_DATABASE, groupKeyName } from "./records/group-keys.js";
import {
  ENTRIES_DATABASE,
  entryKeyName,
  GROUPS_FORMAT_VERSION,
  GROUPS_MARK,
  RECORD_KEYS,
  type RecordKey,
  recordKeyBytes,
  transientEntryKey,
} from "./records/keys.js";
import {
  entryRecordBytes,
  entryRecordProblem,
  groupChecksum,
  HARD_STATE_BYTES,
  newRecordMemory,
  type RecordMemory,
  readEntryRecord,
  sealRecord,
  unsealRecord,
  writeEntryRecord,
} from "./records/record-codec.js";
import { encodeIndex } from "./records/record-values.js";
import type { SharedLog } from "./shared-log.js";

const INITIAL_MAP_BYTES = 1024 ** 3;
const PAGE_BYTES = 4096;
/** Batches up to this size are encoded into a reused buffer. */
const KEPT_MEMORY_BYTES = 1024 * 1024;

/** The records of consecutive entries, in their on-disk form. */
export interface EntryRecords {
  readonly first: LogIndex;
  readonly records: readonly Buffer[];
}

const BINARY = { encoding: "binary", keyEncoding: "binary", cache: false } as const;

export class LogEnvironment {
  #isClosed = false;
  #lastStats: FileUsage = { fileBytes: 0, usedBytes: 0, freeBytes: 0 };
  /** The reused buffer for encoding entry records. */
  #memory: RecordMemory | undefined;

  private constructor(
    readonly file: string,
    private readonly root: RootDatabase<Buffer, Buffer>,
    private readonly written: WrittenFile,
    private readonly entries: Database<Buffer, Buffer>,
    /** Undefined while the file holds only group 0. */
    private groups?: GroupStore | undefined,
  ) {}

  /**
   * Opens the file, which must have been verified: lmdb crashes the process on a damaged file.
   * @param shared the positions of the other groups' entries, if the file may contain any
   */
  static open(file: string, shared?: SharedLog): LogEnvironment {
    const root = openRoot(file);
    const entries = root.openDB<Buffer, Buffer>({ ...BINARY, name: ENTRIES_DATABASE });
    const environment = new LogEnvironment(file, root, new WrittenFile(root, file), entries);
    if (shared !== undefined)
      environment.groups = new GroupStore(root.openDB({ ...BINARY, name: GROUPS_DATABASE }), shared);
    return environment;
  }

  /** Creates a file that must not exist. */
  static async create(file: string): Promise<LogEnvironment> {
    const root = openRoot(file);
    try {
      const entries = await createDatabase(root, ENTRIES_DATABASE);
      return new LogEnvironment(file, root, new WrittenFile(root, file), entries);
    } catch (error) {
      // After a failed write, LMDB may never finish closing.
      root.close().catch(() => {});
      throw error;
    }
  }

  /** Upgrades the file to hold groups other than group 0. No writes may run concurrently. */
  async prepareForGroups(shared: SharedLog): Promise<void> {
    if (this.groups !== undefined) return;
    // Versions without group support check the format at the first entry, before any other database; hence the marker entry.
    const format = sealRecord(RECORD_KEYS.format, encodeIndex(BigInt(GROUPS_FORMAT_VERSION)));
    await this.#commit(() => {
      this.root.put(recordKeyBytes(RECORD_KEYS.format), format);
      this.entries.put(transientEntryKey(GROUPS_MARK), Buffer.alloc(0));
    });
    this.groups = new GroupStore(await createDatabase(this.root, GROUPS_DATABASE), shared);
  }

  /** The store of all groups except group 0. Undefined until the file is prepared for them. */
  get groupStore(): GroupStore | undefined {
    return this.groups;
  }

  /** Whether dead entries of groups other than group 0 are waiting to be deleted, even without new writes. */
  get isCollecting(): boolean {
    return this.groups?.isCollecting ?? false;
  }

  /** Whether the work in flight waits for Node's thread pool. */
  get isWaitingForThread(): boolean {
    return this.written.isWaitingForThread;
  }

  /**
   * Writes the changes and deletes up to `garbageLimit` dead entries in one batch. Resolves with true when the batch is on disk. Do
   * not call it again until then, because lmdb reads the entries from a reused buffer. See `commitCause` for a rejection.
   * @throws synchronously if nothing was written
   */
  write(changes: readonly GroupChange[], garbageLimit = 0): Promise<boolean> {
    const memory = this.#memoryFor(changes);
    const first = changes.find(isOfFirstGroup);
    // Encode everything before the batch begins: throwing inside it would not undo earlier puts.
    const own = first && this.#prepare(first, memory);
    const shared = changes.every(isOfFirstGroup)
      ? undefined
      : this.#groups.prepare(
          changes.filter((change) => change !== first),
          memory,
          own?.end ?? 0,
        );
    const dead = this.groups?.collect(garbageLimit) ?? [];
    if (dead.length === 0 && changes.every(isEmpty)) return Promise.resolve(true);
    return this.#batch(() => {
      own?.put();
      shared?.put();
      for (const key of dead) this.#groups.remove(key);
    });
  }

  /** Encodes the change to group 0. */
  #prepare({ records, entries, removals }: GroupChange, memory: RecordMemory): PreparedChange {
    const sealed: StoredItem[] = [];
    records.forEach(
      (payload, key) => void sealed.push({ key: recordKeyBytes(key), value: sealRecord(key, payload) }),
    );
    let end = 0;
    for (const entry of entries) end = writeEntryRecord(entry, memory, end);
    const put = (): void => {
      const { bytes } = memory;
      bytes.end = 0;
      for (const entry of entries) {
        bytes.start = bytes.end;
        bytes.end += entryRecordBytes(entry);
        this.entries.put(transientEntryKey(entry.index), bytes);
      }
      for (const index of removals) this.entries.remove(transientEntryKey(index));
      for (const { key, value } of sealed) this.root.put(key, value);
    };
    return { end, put };
  }

  get #groups(): GroupStore {
    if (this.groups === undefined) throw new InvariantViolation("the file was not prepared for other groups");
    return this.groups;
  }

  #memoryFor(changes: readonly GroupChange[]): RecordMemory {
    let bytes = 0;
    for (const { entries } of changes) {
      bytes += HARD_STATE_BYTES;
      for (const entry of entries) bytes += entryRecordBytes(entry);
    }
    if (bytes > KEPT_MEMORY_BYTES) return newRecordMemory(bytes);
    this.#memory ??= newRecordMemory(KEPT_MEMORY_BYTES);
    return this.#memory;
  }

  /** Writes metadata records of group 0. */
  putRecords(records: ReadonlyMap<RecordKey, Uint8Array>): Promise<void> {
    const sealed = new Map([...records].map(([key, payload]) => [key, sealRecord(key, payload)] as const));
    return this.writeRecords({ first: 0n, records: [] }, sealed);
  }

  /** Like `write`, but for records that are already sealed. Takes ownership of the buffers. */
  async writeRecords(
    entries: EntryRecords,
    records: ReadonlyMap<RecordKey, Buffer> = new Map(),
  ): Promise<void> {
    if (records.size === 0 && entries.records.length === 0) return;
    await this.#commit(() => {
      let next = entries.first;
      for (const record of entries.records) {
        this.entries.put(transientEntryKey(next), record);
        next += 1n;
      }
      for (const [key, record] of records) this.root.put(recordKeyBytes(key), record);
    });
  }

  /** Writes raw records and entries of groups other than group 0, copied from another file. */
  async writeItems(items: readonly StoredItem[]): Promise<void> {
    if (items.length > 0) await this.#commit(() => this.#groups.putItems(items));
  }

  async #commit(change: () => void): Promise<void> {
    if (!(await committed(this.#batch(change)))) throw new Error("lmdb did not accept the batch");
  }

  #batch(change: () => void): Promise<boolean> {
    return this.written.commit(this.file, () => this.root.batch(change));
  }

  /**
   * Reads the records of group 0's entries `[from, to]`. Stops at the first missing entry or once `maxBytes` is reached, but
   * reads at least one record.
   * @throws StorageFault `checksum`
   */
  readRecords(from: LogIndex, to: LogIndex, maxBytes: number): EntryRecords {
    const records: Buffer[] = [];
    let bytes = 0;
    for (let index = from; index <= to && bytes < maxBytes; index += 1n) {
      const record = this.#readRecord(0n, index);
      if (record === undefined) break;
      if (entryRecordProblem(index, record) !== undefined) {
        throw damagedRecord(this.file, entryKeyName(index));
      }
      bytes += record.length;
      records.push(record);
    }
    return { first: from, records };
  }

  /** Returns a copy, because lmdb reads the next record into the same memory. Small copies come from Node's Buffer pool. */
  #readRecord(groupId: GroupId, index: LogIndex): Buffer | undefined {
    const read =
      groupId === 0n
        ? this.entries.getBinaryFast(transientEntryKey(index))
        : this.#groups.readTransient(groupId, index);
    if (read === undefined) return undefined;
    const record = Buffer.allocUnsafe(read.length);
    // lmdb sets `length` to the record's size, but the underlying array is longer.
    record.set(read.subarray(0, read.length));
    return record;
  }

  /**
   * Reads the metadata records of group 0 in their on-disk form.
   * @throws StorageFault `checksum`
   */
  readAllRecords(): Map<RecordKey, Buffer> {
    const records = new Map<RecordKey, Buffer>();
    for (const key of Object.values(RECORD_KEYS)) {
      const record = this.root.get(recordKeyBytes(key));
      if (record === undefined) continue;
      if (unsealRecord(key, record) === undefined) throw damagedRecord(this.file, key);
      records.set(key, record);
    }
    return records;
  }

  /** Returns the same environment under the new name of its file. */
  named(file: string): LogEnvironment {
    return new LogEnvironment(file, this.root, this.written, this.entries, this.groups);
  }

  /**
   * Reads the entries `[low, high)`, all of which must be on disk. Returns as many as fit into `maxBytes`, but at least one.
   * @throws StorageFault `gap` or `checksum`
   */
  readEntries(groupId: GroupId, low: LogIndex, high: LogIndex, maxBytes: number): Entry[] {
    const result: Entry[] = [];
    const checksum = groupChecksum(groupId);
    let bytes = 0;
    for (let index = low; index < high; index += 1n) {
      const record = this.#readRecord(groupId, index);
      if (record === undefined) throw missingEntry(this.file, groupKeyName(groupId, entryKeyName(index)));
      if (entryRecordProblem(index, record, checksum) !== undefined) {
        throw damagedRecord(this.file, groupKeyName(groupId, entryKeyName(index)));
      }
      const entry = readEntryRecord(record);
      bytes += entrySize(entry);
      if (bytes > maxBytes && result.length > 0) break;
      result.push(entry);
    }
    return result;
  }

  /** Returns the last usage that lmdb reported. lmdb reports none once it is closed, and may not after a failed write. */
  stats(): FileUsage {
    if (!this.#isClosed) {
      try {
        this.#lastStats = this.#readStats();
      } catch {
        // The writer reports the failure. Reading the statistics must keep working.
      }
    }
    return this.#lastStats;
  }

  #readStats(): FileUsage {
    const databases = [this.root, this.entries, ...(this.groups === undefined ? [] : [this.groups])];
    return fileUsage(this.root, databases, PAGE_BYTES);
  }

  /** Waits for the batch in flight, then closes the file. */
  close(): Promise<void> {
    this.stats();
    this.#isClosed = true;
    return this.root.close();
  }
}

function openRoot(file: string): RootDatabase<Buffer, Buffer> {
  return open({ ...environmentOptions(file), mapSize: INITIAL_MAP_BYTES, pageSize: PAGE_BYTES });
}

/** Outside a transaction of lmdb's writer thread, `openDB` would flush on the event loop. */
async function createDatabase(
  root: RootDatabase<Buffer, Buffer>,
  name: string,
): Promise<Database<Buffer, Buffer>> {
  const database = await committed(root.transaction(() => root.openDB<Buffer, Buffer>({ ...BINARY, name })));
  // A read transaction from before the commit does not know the database.
  root.resetReadTxn();
  return database;
}

async function committed<T>(done: Promise<T>): Promise<T> {
  try {
    return await done;
  } catch (error) {
    // The cause is the rejection of `commitError`, which would end the process if it were not handled.
    if (error instanceof Error && "commitError" in error) Promise.resolve(error.commitError).catch(() => {});
    throw error;
  }
}

function isOfFirstGroup({ groupId }: GroupChange): boolean {
  return groupId === 0n;
}

function isEmpty({ records, entries, removals, hasNewState, tombstone }: GroupChange): boolean {
  if (hasNewState === true || tombstone !== undefined) return false;
  return records.size === 0 && entries.length === 0 && removals.length === 0;
}
