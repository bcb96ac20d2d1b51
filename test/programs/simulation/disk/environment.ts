// Replaces src/raft/storage/log/environment.ts. Stores a log's entries and records on a simulated disk, sealed as in LMDB. Supports
// only group 0, because every simulated node has its own log. Each entry has a record of its own, which a write can tear.

import type { Entry } from "../../../../src/gen/eraftpb_pb.js";
import type { GroupId, LogIndex } from "../../../../src/raft/core/types.js";
import type { FileUsage } from "../../../../src/raft/storage/lmdb/file-usage.js";
import type { FirstGroupChange } from "../../../../src/raft/storage/log/first-group-store.js";
import { RECORD_KEYS, type RecordKey } from "../../../../src/raft/storage/log/records/keys.js";
import { sealRecord, unsealRecord } from "../../../../src/raft/storage/log/records/record-codec.js";
import { maxEncodedBytes, RunEncoder } from "../../../../src/raft/storage/log/records/run-codec.js";
import { type EntrySource, readStoredEntries } from "../../../../src/raft/storage/log/stored-entries.js";
import { damagedRecord } from "../../../../src/raft/storage/storage-fault.js";
import type { Random } from "../../../../src/testing/time/random.js";
import { type Disk, diskOf, type LogImage } from "./disk.js";

const PAGE_BYTES = 4_096;

export class LogEnvironment {
  readonly groupStore = undefined;
  readonly isCollecting = false;
  readonly isWaitingForThread = false;
  readonly hasInventory = false;
  readonly isMetaPagePending = false;

  constructor(
    public file: string,
    private readonly disk: Disk,
    private readonly image: LogImage,
  ) {}

  /** Creates an empty file for a copy of the log. */
  static async create(file: string): Promise<LogEnvironment> {
    const disk = diskOf(file);
    return new LogEnvironment(file, disk, disk.beginLogCopy());
  }

  /** Every simulated node has the same version. */
  async excludeOldReaders(): Promise<void> {}

  renamedTo(file: string): void {
    this.file = file;
  }

  write(changes: readonly FirstGroupChange[]): Promise<boolean> {
    const { image } = this;
    const entries = changes.flatMap((change) => encode(change.entries));
    const finish = (): void => {
      for (const change of changes) finishChange(image, change);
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
    const source: EntrySource = {
      groupId: 0n,
      find: (index) => {
        const record = this.image.entries.get(index);
        return record && { run: { index, count: 1 }, record: Buffer.from(record), last: index };
      },
    };
    return readStoredEntries(this.file, source, low, high, maxBytes);
  }

  readAllRecords(): ReadonlyMap<RecordKey, Uint8Array> {
    const records = new Map<RecordKey, Uint8Array>();
    for (const key of Object.values(RECORD_KEYS)) {
      const record = this.image.records.get(key);
      if (record === undefined) continue;
      const payload = unsealRecord(key, record);
      if (payload === undefined) throw damagedRecord(this.file, key);
      records.set(key, payload);
    }
    return records;
  }

  fill(change: FirstGroupChange): Promise<void> {
    const { image } = this;
    const entries = encode(change.entries);
    return this.disk.write(`a copy of ${entries.length} entries`, () => {
      for (const [index, record] of entries) image.entries.set(index, record);
      finishChange(image, change);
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
}

function encode(entries: readonly Entry[]): (readonly [LogIndex, Buffer])[] {
  return entries.flatMap((entry) =>
    new RunEncoder(maxEncodedBytes([entry]))
      .encode([entry])
      .map(({ index, record }) => [index, record] as const),
  );
}

/** Does all that a change does besides putting its entries. */
function finishChange(image: LogImage, { entries, records, replacedFrom, garbage }: FirstGroupChange): void {
  image.peakEntries = Math.max(image.peakEntries, image.entries.size);
  if (replacedFrom !== undefined) {
    let index = replacedFrom + BigInt(entries.length);
    while (image.entries.delete(index)) index += 1n;
  }
  if (garbage !== undefined) {
    for (let index = garbage.from; index <= garbage.to; index += 1n) image.entries.delete(index);
  }
  for (const [key, payload] of records) image.records.set(key, sealRecord(key, payload));
}
