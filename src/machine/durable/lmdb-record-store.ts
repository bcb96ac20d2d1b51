// The records of a durable machine in one LMDB file. Every record has a checksum, and the file is verified before LMDB opens it.

import { randomUUID } from "node:crypto";
import { readdir, rename, rm } from "node:fs/promises";
import { dirname, join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import type { LogIndex } from "../../core/types.js";
import type { StateOwner } from "../../node/ports.js";
import { crc32 } from "../../storage/checksum.js";
import { fileUsage } from "../../storage/lmdb/file-usage.js";
import { corrupt, LmdbFile } from "../../storage/lmdb/lmdb-file.js";
import { readTree } from "../../storage/lmdb/lmdb-tree.js";
import { verifyLmdbFile } from "../../storage/lmdb/lmdb-verify.js";
import { PAGE_BYTES, type Pin, StateEnvironment } from "../../storage/lmdb/state-environment.js";
import { freeSpaceIn } from "../../storage/space-guard.js";
import { damagedRecord, inconsistentRecord, StorageFault } from "../../storage/storage-fault.js";
import { isMissing, makeFolderDurable, requireSpaceFor, syncFolder } from "../../storage/storage-files.js";
import type { Bounds } from "../../util/sorted-rows.js";
import type { PinnedRecords } from "../backend.js";
import { type StateRecord, weightOf } from "../records.js";
import type { RecordBatches, RecordChange, RecordStore } from "./record-store.js";

export const MACHINE_FILE = "machine.mdb";
/** A file is built under a name with this prefix and then renamed, so a crash leaves the old file or the complete new one. */
const INCOMING_PREFIX = "incoming-";
const FILE_FORMAT = 1;
/** This record describes the file, sorts before all others, and is not part of snapshots. */
const ABOUT_KEY = "about";

const MIB = 1024 * 1024;
const INITIAL_MAP_BYTES = 64 * MIB;
const CHECKSUM_BYTES = 4;
const MAX_SCAN_BYTES = MIB;
const REBUILD_BATCH_BYTES = MIB;
const ENCODED_PER_TURN = 1_000;
/** A rebuild must leave this much disk space for the log. */
const FREE_SPACE_MARGIN_BYTES = 64 * MIB;

interface About {
  readonly format: number;
  readonly appliedIndex: string;
  /** Earlier versions ignore it. */
  readonly owner?: { readonly clusterId: string; readonly groupId: string } | undefined;
}

export class LmdbRecordStore implements RecordStore {
  readonly inMemory = false;
  appliedIndex: LogIndex = 0n;
  owner: StateOwner | undefined;
  #path: string;
  readonly #lmdb: StateEnvironment<Buffer, Buffer>;
  #isReplaced = false;

  private constructor(path: string) {
    this.#path = path;
    this.#lmdb = new StateEnvironment(path, { mapSize: INITIAL_MAP_BYTES });
  }

  /** Opens the store in a folder, or creates an empty one. @throws StorageFault */
  static async open(dir: string): Promise<LmdbRecordStore> {
    await makeFolderDurable(dir);
    for (const name of await readdir(dir)) {
      if (name.startsWith(INCOMING_PREFIX)) await rm(join(dir, name), { force: true });
    }
    const path = join(dir, MACHINE_FILE);
    if (isMissing(path)) return LmdbRecordStore.#build(path, undefined, 0n, []);
    const about = await verifyMachineFile(path);
    return Object.assign(new LmdbRecordStore(path), about);
  }

  static async #build(
    path: string,
    owner: StateOwner | undefined,
    appliedIndex: LogIndex,
    batches: RecordBatches | readonly StateRecord[][],
    onRenamed?: () => void,
  ): Promise<LmdbRecordStore> {
    // LMDB identifies open files by name, and the previous file may still be open under the name that it was built with.
    const incoming = join(dirname(path), `${INCOMING_PREFIX}${randomUUID()}.mdb`);
    await requireSpaceFor(incoming);
    const store = new LmdbRecordStore(incoming);
    store.owner = owner;
    try {
      let pending: StateRecord[] = [];
      let bytes = 0;
      for await (const batch of batches) {
        for (const record of batch) {
          pending.push(record);
          bytes += weightOf(record);
        }
        if (bytes < REBUILD_BATCH_BYTES) continue;
        await store.write(pending, 0n);
        pending = [];
        bytes = 0;
      }
      await store.write(pending, appliedIndex);
      await rename(incoming, path);
      onRenamed?.();
      store.#path = path;
      await syncFolder(dirname(path));
      return store;
    } catch (error) {
      await store.close();
      await rm(incoming, { force: true });
      throw error;
    } finally {
      await rm(`${incoming}-lock`, { force: true });
    }
  }

  get(key: string): string | undefined {
    const keyBytes = bytesOf(key);
    const stored = this.#lmdb.root.getBinaryFast(keyBytes);
    // LMDB returns a shared buffer whose `length` has been overridden.
    return stored && unseal(this.#path, keyBytes, stored.subarray(0, stored.length));
  }

  scan({ start, end, reverse = false }: Bounds, limit: number): StateRecord[] {
    const [low, high] = [bytesOf(start), bytesOf(end ?? "\xff")];
    const range = reverse
      ? { start: high, end: low, reverse, exclusiveStart: true, inclusiveEnd: true, limit }
      : { start: low, end: high, limit };
    const records: StateRecord[] = [];
    let bytes = 0;
    for (const { key, value } of this.#lmdb.root.getRange(range)) {
      records.push([textOf(key), unseal(this.#path, key, value)]);
      bytes += value.length;
      if (bytes >= MAX_SCAN_BYTES) break;
    }
    return records;
  }

  async write(changes: Iterable<RecordChange>, appliedIndex: LogIndex): Promise<void> {
    // A rebuild can fail after its rename. Writes to this file would then be lost at the next start.
    if (this.#isReplaced) throw new Error(`${this.#path} could not be replaced safely: start the node again`);
    // Everything is encoded first, because an exception inside a batch would not undo its earlier writes.
    const encoded: (readonly [Buffer, Buffer | undefined])[] = [];
    for (const [key, value] of changes) {
      encoded.push(value === undefined ? [bytesOf(key), undefined] : seal(key, value));
      if (encoded.length % ENCODED_PER_TURN === 0) await nextTurn();
    }
    const owner = this.owner && { clusterId: this.owner.clusterId, groupId: this.owner.groupId.toString() };
    const about: About = { format: FILE_FORMAT, appliedIndex: appliedIndex.toString(), owner };
    encoded.push(seal(ABOUT_KEY, JSON.stringify(about)));
    const { root } = this.#lmdb;
    await this.#lmdb.commit(this.#path, () => {
      for (const [key, value] of encoded)
        void (value === undefined ? root.remove(key) : root.put(key, value));
    });
    this.appliedIndex = appliedIndex;
  }

  pin(start = ""): PinnedRecords {
    const file = LmdbFile.open(this.#path);
    const pin = this.#lmdb.pin(() => file.close());
    return { records: readPinned(file, start, pin), release: pin.release };
  }

  rebuild(appliedIndex: LogIndex, batches: RecordBatches): Promise<RecordStore> {
    return LmdbRecordStore.#build(this.#path, this.owner, appliedIndex, batches, () => {
      this.#isReplaced = true;
    });
  }

  async isWorthRebuilding(): Promise<boolean> {
    const { usedBytes, freeBytes } = fileUsage(this.#lmdb.root, [this.#lmdb.root], PAGE_BYTES);
    if (freeBytes < Math.max(usedBytes, MIB)) return false;
    return (await freeSpaceIn(dirname(this.#path))) > usedBytes + FREE_SPACE_MARGIN_BYTES;
  }

  whenUnpinned(): Promise<void> {
    return this.#lmdb.whenUnpinned();
  }

  close(): Promise<void> {
    return this.#lmdb.close();
  }
}

/** Describes an intact file. LMDB trusts what it reads, and crashes the process on some damage. @throws StorageFault */
export async function verifyMachineFile(
  path: string,
): Promise<{ readonly appliedIndex: LogIndex; readonly owner: StateOwner | undefined }> {
  let about: About | undefined;
  const visit = (key: Buffer, stored: Buffer): void => {
    if (about === undefined) about = readAbout(path, key, stored);
    else checkSeal(path, key, stored);
  };
  await verifyLmdbFile(path, visit, new Map());
  if (about === undefined) throw missingAbout(path);
  const owner = about.owner && { ...about.owner, groupId: BigInt(about.owner.groupId) };
  return { appliedIndex: BigInt(about.appliedIndex), owner };
}

function readAbout(path: string, key: Buffer, stored: Buffer): About {
  if (textOf(key) !== ABOUT_KEY) throw missingAbout(path);
  const about = JSON.parse(unseal(path, key, stored)) as About;
  if (about.format === FILE_FORMAT) return about;
  const problem = `the file has format ${about.format}, but this version of raft-node reads only format ${FILE_FORMAT}`;
  throw new StorageFault("version", { file: path, problem, remedy: "start the node with a newer version" });
}

function missingAbout(path: string): StorageFault {
  return inconsistentRecord(path, ABOUT_KEY, "the record with the applied index is missing");
}

/** Reads the file directly. Pages that are read through LMDB's memory map would stay in the memory of the process. */
function* readPinned(file: LmdbFile, start: string, pin: Pin): Generator<StateRecord> {
  const items = readTree(file, file.meta.mainTree, { from: bytesOf(start) });
  for (;;) {
    pin.check();
    const { done, value: item } = items.next();
    if (done === true) return;
    if (item.kind === "damage") throw corrupt(file.file, item.place, item.problem);
    if (item.kind === "tree")
      throw corrupt(file.file, JSON.stringify(textOf(item.key)), "a record is a database");
    const key = textOf(item.key);
    if (key !== ABOUT_KEY && key >= start) yield [key, unseal(file.file, item.key, item.value)];
  }
}

/** Returns the key and the stored value: the text, then the CRC-32 of key and text. */
function seal(key: string, value: string): readonly [Buffer, Buffer] {
  const checksumAt = key.length + Buffer.byteLength(value);
  const bytes = Buffer.allocUnsafe(checksumAt + CHECKSUM_BYTES);
  bytes.write(value, bytes.write(key, "latin1"));
  bytes.writeUInt32BE(crc32(bytes.subarray(0, checksumAt)), checksumAt);
  return [bytes.subarray(0, key.length), bytes.subarray(key.length)];
}

function checkSeal(path: string, key: Buffer, stored: Buffer): void {
  const checksumAt = stored.length - CHECKSUM_BYTES;
  if (
    checksumAt >= 0 &&
    stored.readUInt32BE(checksumAt) === crc32(stored.subarray(0, checksumAt), crc32(key))
  )
    return;
  throw damagedRecord(path, JSON.stringify(textOf(key)));
}

function unseal(path: string, key: Buffer, stored: Buffer): string {
  checkSeal(path, key, stored);
  return stored.toString("utf8", 0, stored.length - CHECKSUM_BYTES);
}

function bytesOf(key: string): Buffer {
  return Buffer.from(key, "latin1");
}

function textOf(key: Buffer): string {
  return Buffer.prototype.toString.call(key, "latin1");
}
