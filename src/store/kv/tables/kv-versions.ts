// Every version of every key. The newest records have a table of their own. An earlier record is in the change log, at
// the change that replaced it, and an index leads from a key to those changes.

import type { KvRecord } from "../../../gen/records/store_pb.js";
import { type Bounds, type Chunk, mergeChunks, type Row } from "../../../util/rows.js";
import { keyBytes } from "../kv-key.js";
import { BufferedTable, type TableBatch } from "./buffered-table.js";
import { type Change, type LogPosition, positionAfter, positionKey, readPosition } from "./change-pages.js";
import { DELETION_CODEC, RECORD_CODEC, VERSION_CODEC, versionKey, versionPrefix } from "./codecs.js";
import { type KeyBlock, KeyCounts } from "./key-counts.js";
import { RevisionLog } from "./revision-log.js";
import type { TableFile } from "./rows.js";
import { isLong, storedKey } from "./stored-keys.js";

/** Facts about the tables, collected while their file is checked. */
export interface TableSummary {
  readonly keyBlocks: readonly KeyBlock[];
  readonly changeLogBytes: number;
}

/** Which tables the file may have. A reader of an earlier format rejects a file with a table that it does not know. */
export interface PersistentTables {
  readonly changeLog: boolean;
  readonly indexes: boolean;
}

/** A scan ends after reading about this much from the change log. */
const MAX_RESOLVED_BYTES = 512 * 1024;
const LOOKUP_BYTES = 8 * 1024;

export class KvVersions {
  readonly log: RevisionLog;
  readonly #records: BufferedTable<KvRecord>;
  readonly #versions: BufferedTable<true>;
  readonly #deletions: BufferedTable<bigint>;
  readonly #counts: KeyCounts;

  /** @param file if undefined, everything stays in memory */
  constructor(file?: () => TableFile) {
    this.log = new RevisionLog(file);
    this.#records = new BufferedTable(RECORD_CODEC, file);
    this.#versions = new BufferedTable(VERSION_CODEC, file);
    this.#deletions = new BufferedTable(DELETION_CODEC, file);
    this.#counts = new KeyCounts(this.#records);
    this.#records.isPersistent = file !== undefined;
  }

  /** Approximate memory of the changes that the next batch would have. */
  get waitingBytes(): number {
    const indexBytes = this.#versions.waitingBytes + this.#deletions.waitingBytes;
    return this.#records.waitingBytes + this.log.waitingBytes + indexBytes;
  }

  get hasIndexesOnDisk(): boolean {
    return this.#versions.isPersistent;
  }

  /** Starts over with a file that is at this revision. */
  load(revision: bigint, { keyBlocks, changeLogBytes }: TableSummary, tables: PersistentTables): void {
    for (const table of [this.#records, this.#versions, this.#deletions]) table.clear();
    this.log.load(revision, changeLogBytes);
    this.#counts.load(keyBlocks);
    this.persist(tables);
    if (!tables.indexes) this.#buildIndexes();
  }

  persist({ changeLog, indexes }: PersistentTables): void {
    this.log.table.isPersistent = changeLog;
    this.#versions.isPersistent = indexes;
    this.#deletions.isPersistent = indexes;
  }

  closeBatch(): readonly TableBatch[] {
    if (this.log.table.isPersistent) this.log.seal();
    const tables = [this.#records, this.log.table, this.#versions, this.#deletions];
    return tables.flatMap((table) => table.closeBatch() ?? []);
  }

  /** The newest record, also if its revision is still being applied. */
  newest(key: string): KvRecord | undefined {
    return this.#records.get(storedKey(key));
  }

  /** An undefined `record` deletes the key. The log keeps `previous` for a while, so it must not be modified. */
  write(revision: bigint, key: string, record: KvRecord | undefined, previous: KvRecord | undefined): void {
    const stored = storedKey(key);
    if (record !== undefined && isLong(stored)) record.longKey = keyBytes(key);
    this.#records.set(stored, record);
    const change = this.log.append(revision, key, previous);
    if (previous !== undefined) this.#versions.set(versionKey(stored, change), true);
    if (record === undefined) this.#deletions.set(stored, revision);
    if ((record === undefined) !== (previous === undefined)) this.#counts.add(stored, record ? 1 : -1);
  }

  /** Removes the index rows of a change whose previous record is being removed from the log. */
  unindex(change: Change): void {
    if (change.previous === undefined) return;
    const stored = storedKey(change.key);
    this.#versions.set(versionKey(stored, change), undefined);
    if (this.#deletions.get(stored) === change.revision) this.#deletions.set(stored, undefined);
  }

  /** The record of a key at a revision that is kept. */
  recordAt(key: string, revision: bigint): KvRecord | undefined {
    const stored = storedKey(key);
    return this.#resolve(stored, this.#records.get(stored), revision);
  }

  /** The record that a change wrote; undefined if it deleted the key. */
  recordAfter(change: Change): KvRecord | undefined {
    const stored = storedKey(change.key);
    const newest = this.#records.get(stored);
    if (newest?.modRevision === change.revision) return newest;
    const replaced = this.#replacedFrom(stored, positionAfter(change));
    return replaced?.modRevision === change.revision ? replaced : undefined;
  }

  /** Rows by stored key. A row without a value is a key that did not exist at that revision. */
  scan(bounds: Bounds, limit: number, revision: bigint | undefined): Chunk<KvRecord> {
    const newest = this.#records.scan(bounds, limit);
    if (revision === undefined || revision >= this.log.end.revision) return newest;
    const deletions = this.#deletions.scan(bounds, limit);
    const deletedSince = new Set<string>();
    const deleted = deletions.rows.map(({ key, value }) => {
      if (value !== undefined && value > revision) deletedSince.add(key);
      return { key, value: undefined };
    });
    const merged = mergeChunks(newest, { rows: deleted, more: deletions.more }, bounds);
    const rows: Row<KvRecord>[] = [];
    let bytes = 0;
    for (const { key, value } of merged.rows) {
      if (bytes >= MAX_RESOLVED_BYTES) return { rows, more: true };
      const record =
        value !== undefined || deletedSince.has(key) ? this.#resolve(key, value, revision) : undefined;
      rows.push({ key, value: record });
      if (record !== value) bytes += LOOKUP_BYTES + (record?.value.length ?? 0);
    }
    return { rows, more: merged.more };
  }

  /** Counts the newest records. */
  count(bounds: Bounds): number {
    return this.#counts.count(bounds);
  }

  #resolve(stored: string, newest: KvRecord | undefined, revision: bigint): KvRecord | undefined {
    if (newest === undefined ? revision >= this.log.end.revision : newest.modRevision <= revision)
      return newest;
    const replaced = this.#replacedFrom(stored, { revision: revision + 1n, position: 0 });
    return replaced !== undefined && replaced.modRevision <= revision ? replaced : undefined;
  }

  /** The first record of a key that was replaced at or after a position. */
  #replacedFrom(stored: string, from: LogPosition): KvRecord | undefined {
    const row = this.#versions.first({
      start: versionKey(stored, from),
      end: `${versionPrefix(stored)}\xff`,
    });
    if (row === undefined) return undefined;
    const wanted = readPosition(row.key);
    const isWanted = ({ revision, position }: Change): boolean =>
      position === wanted.position && revision === wanted.revision;
    return this.log.pageFrom(wanted)?.changes.find(isWanted)?.previous;
  }

  /** The log does not say which changes were deletions, so every key that was replaced gets a row for one. */
  #buildIndexes(): void {
    for (let page = this.log.pageAfter(""); page !== undefined;) {
      for (const change of page.changes) {
        if (change.previous === undefined) continue;
        const stored = storedKey(change.key);
        this.#versions.set(versionKey(stored, change), true);
        this.#deletions.set(stored, change.revision);
      }
      const last = page.changes.at(-1);
      page = last && this.log.pageAfter(positionKey(positionAfter(last)));
    }
  }
}
