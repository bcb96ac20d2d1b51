// Replaces src/raft/storage/log/environment.ts. Stores a log's entries and records on a simulated disk, sealed as in LMDB. Supports
// only group 0, because every simulated node has its own log.

import type { Entry } from "../../../../src/gen/eraftpb_pb.js";
import { entrySize } from "../../../../src/raft/core/messages.js";
import type { GroupId, LogIndex } from "../../../../src/raft/core/types.js";
import type { FileUsage } from "../../../../src/raft/storage/lmdb/file-usage.js";
import type { EntryRecords } from "../../../../src/raft/storage/log/environment.js";
import type { GroupChange } from "../../../../src/raft/storage/log/group-change.js";
import { entryKeyName, type RecordKey } from "../../../../src/raft/storage/log/records/keys.js";
import {
  entryRecordBytes,
  entryRecordProblem,
  newRecordMemory,
  readEntryRecord,
  sealRecord,
  writeEntryRecord,
} from "../../../../src/raft/storage/log/records/record-codec.js";
import { damagedRecord, missingEntry } from "../../../../src/raft/storage/storage-fault.js";
import type { Random } from "../../../../src/testing/time/random.js";
import { type Disk, diskOf, type LogImage } from "./disk.js";

const PAGE_BYTES = 4_096;

export class LogEnvironment {
  readonly groupStore = undefined;
  readonly isCollecting = false;
  readonly isWaitingForThread = false;

  constructor(
    readonly file: string,
    private readonly disk: Disk,
    private readonly image: LogImage,
  ) {}

  /** Creates an empty file for a copy of the log. */
  static async create(file: string): Promise<LogEnvironment> {
    const disk = diskOf(file);
    return new LogEnvironment(file, disk, disk.beginLogCopy());
  }

  named(file: string): LogEnvironment {
    return new LogEnvironment(file, this.disk, this.image);
  }

  write(changes: readonly GroupChange[]): Promise<boolean> {
    const { image } = this;
    const entries = changes.flatMap((change) =>
      change.entries.map((entry) => [entry.index, encode(entry)] as const),
    );
    const records = changes.flatMap((change) =>
      [...change.records].map(([key, payload]) => [key, sealRecord(key, payload)] as const),
    );
    const finish = (): void => {
      image.peakEntries = Math.max(image.peakEntries, image.entries.size);
      for (const { removals } of changes) for (const index of removals) image.entries.delete(index);
      for (const [key, record] of records) image.records.set(key, record);
    };
    const perform = (): void => {
      for (const [index, record] of entries) image.entries.set(index, record);
      finish();
    };
    /** Writes all the metadata, but loses or truncates one of the entries. */
    const tear = (random: Random): void => {
      const torn = random.pick(entries);
      const [index, record] = torn;
      // Losing an entry that overwrites another would leave the old one in place, which is undetectable.
      const isLost = random.chance(0.5) && !image.entries.has(index);
      for (const entry of entries) if (entry !== torn) image.entries.set(...entry);
      if (!isLost) image.entries.set(index, record.subarray(0, random.int(0, record.length)));
      finish();
    };
    const what = `${entries.length} entries`;
    return this.disk.write(what, perform, entries.length > 0 ? tear : undefined, "log").then(() => true);
  }

  readEntries(_: GroupId, low: LogIndex, high: LogIndex, maxBytes: number): Entry[] {
    const result: Entry[] = [];
    let bytes = 0;
    for (let index = low; index < high; index += 1n) {
      const record = this.#readRecord(index);
      if (record === undefined) throw missingEntry(this.file, entryKeyName(index));
      const entry = readEntryRecord(Buffer.from(record));
      bytes += entrySize(entry);
      if (bytes > maxBytes && result.length > 0) break;
      result.push(entry);
    }
    return result;
  }

  readRecords(from: LogIndex, to: LogIndex, maxBytes: number): EntryRecords {
    const records: Buffer[] = [];
    let bytes = 0;
    for (let index = from; index <= to && bytes < maxBytes; index += 1n) {
      const record = this.#readRecord(index);
      if (record === undefined) break;
      records.push(record);
      bytes += record.length;
    }
    return { first: from, records };
  }

  readAllRecords(): ReadonlyMap<string, Buffer> {
    return new Map(this.image.records);
  }

  writeRecords(
    { first, records }: EntryRecords,
    about: ReadonlyMap<RecordKey, Buffer> = new Map(),
  ): Promise<void> {
    const { image } = this;
    return this.disk.write(`a copy of ${records.length} entries`, () => {
      for (const [at, record] of records.entries()) image.entries.set(first + BigInt(at), record);
      for (const [key, record] of about) image.records.set(key, record);
      image.peakEntries = image.entries.size;
    });
  }

  /** Counts one page per entry. */
  stats(): FileUsage {
    const { entries, peakEntries } = this.image;
    const usedBytes = (1 + entries.size) * PAGE_BYTES;
    const freeBytes = Math.max(peakEntries - entries.size, 0) * PAGE_BYTES;
    return { fileBytes: usedBytes + freeBytes, usedBytes, freeBytes };
  }

  async close(): Promise<void> {}

  #readRecord(index: LogIndex): Buffer | undefined {
    const record = this.image.entries.get(index);
    if (record === undefined || entryRecordProblem(index, record) === undefined) return record;
    throw damagedRecord(this.file, entryKeyName(index));
  }
}

function encode(entry: Entry): Buffer {
  const memory = newRecordMemory(entryRecordBytes(entry));
  writeEntryRecord(entry, memory, 0);
  return memory.bytes;
}
