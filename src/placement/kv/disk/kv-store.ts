// The tables of the key-value store in one LMDB file. This is the only module of the store that uses LMDB.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import type { Database, RangeOptions } from "lmdb";
import { KvOwnerSchema, type KvStoreState, KvStoreStateSchema } from "../../../gen/records_pb.js";
import type { StateOwner } from "../../../node/ports.js";
import { inTransaction } from "../../../storage/lmdb/commit-batch.js";
import { type FileUsage, fileUsage } from "../../../storage/lmdb/file-usage.js";
import { LmdbFile } from "../../../storage/lmdb/lmdb-file.js";
import { findDatabase, readTree } from "../../../storage/lmdb/lmdb-tree.js";
import { PAGE_BYTES, StateEnvironment } from "../../../storage/lmdb/state-environment.js";
import { requireSpaceFor } from "../../../storage/storage-files.js";
import {
  type Bounds,
  binaryString,
  type Chunk,
  type Row,
  type RowKey,
  type StoredRow,
  TABLE_NAMES,
  type TableFile,
  type TableName,
} from "../tables/rows.js";
import { damaged, fileFormatOf, STATE_KEY, tablesOfFormat } from "./kv-file-format.js";
import { decodeRecord, encodeRecord, RecordArena } from "./kv-record-codec.js";
import { checkStoreFile, StoreFileCheck, type StoreFileSummary } from "./kv-store-check.js";

const INITIAL_MAP_BYTES = 256 * 1024 * 1024;
const WATCHDOG_MS = 30_000;
/** A scan ends after reading this much. */
const SCAN_BYTES = 256 * 1024;

const MAX_LMDB_KEY_BYTES = 1_978;

/** Keys pass between strings and lmdb's memory directly, without a buffer for each. */
const TABLE_OPTIONS = {
  encoding: "binary",
  cache: false,
  keyEncoder: {
    writeKey: (key: RowKey, target: Uint8Array, start: number): number => {
      if (key.length > MAX_LMDB_KEY_BYTES) throw new RangeError("the key is too long for LMDB");
      if (typeof key !== "string") target.set(key, start);
      else for (let at = 0; at < key.length; at += 1) target[start + at] = key.charCodeAt(at);
      return start + key.length;
    },
    readKey: (source: Buffer, start: number, end: number): string => source.toString("latin1", start, end),
  },
} as const;

/** A row as it is stored. Copies keep its checksum. */
export interface PinnedRow extends StoredRow {
  readonly key: Uint8Array;
  readonly encoded: Uint8Array;
}

/** The store as of one moment. It must be released, because it keeps LMDB from reusing pages. */
export interface KvPin {
  readonly state: KvStoreState;
  /** The rows of a table in key order, until `maxBytes` is reached; empty at the end. */
  page(table: TableName, after: Uint8Array | undefined, maxBytes: number): readonly PinnedRow[];
  release(): void;
}

export class KvStore implements TableFile {
  /** Stored with every write. */
  owner: StateOwner | undefined;
  readonly #lmdb: StateEnvironment<Uint8Array, RowKey>;
  /** A table is created when it is first needed, so that earlier versions can open the file until then. */
  readonly #tables = new Map<TableName, Database<Uint8Array, RowKey>>();
  /** Pins read through this descriptor, because a compaction gives the name to another file. */
  readonly #file: LmdbFile;
  readonly #readArena = new RecordArena();
  readonly #watchdogMs: number;
  #closing: Promise<void> | undefined;

  private constructor(
    /** Changes when the file is renamed. */
    public path: string,
    watchdogMs: number,
    /** A summary of the file at the time it was opened. */
    readonly summary: StoreFileSummary,
  ) {
    this.#watchdogMs = watchdogMs;
    this.owner = summary.state.owner;
    this.#lmdb = new StateEnvironment(path, { maxDbs: TABLE_NAMES.length, mapSize: INITIAL_MAP_BYTES });
    this.#file = LmdbFile.open(path);
  }

  /** A new file. @throws the error of the file system if there is no space for one, because LMDB would end the process */
  static async create(path: string): Promise<KvStore> {
    await requireSpaceFor(path);
    return new KvStore(path, WATCHDOG_MS, new StoreFileCheck(path).finish()).#begin();
  }

  /**
   * Opens an existing file after checking every page and row in it: LMDB trusts what it reads, and crashes on some damage.
   * @param watchdogMs how long a write may take
   * @throws StorageFault
   */
  static async open(path: string, watchdogMs = WATCHDOG_MS): Promise<KvStore> {
    return new KvStore(path, watchdogMs, await checkStoreFile(path)).#begin();
  }

  async #begin(): Promise<this> {
    try {
      await this.#openTables(tablesOfFormat(this.summary.state.fileFormat));
      return this;
    } catch (error) {
      await this.close();
      throw error;
    }
  }

  /** Returns a blank state for a new file. @throws StorageFault */
  readState(): KvStoreState {
    const body = this.get("about", binaryString(STATE_KEY));
    if (body === undefined) return create(KvStoreStateSchema);
    // The format and the owner belong to the file, and are not part of snapshots.
    const { owner: _, ...state } = fromBinary(KvStoreStateSchema, body);
    return { ...state, fileFormat: 0 };
  }

  get(table: TableName, key: string): Uint8Array | undefined {
    const encoded = this.getEncoded(table, key);
    return encoded && decodeRecord(this.path, key, encoded);
  }

  /** Returns a row with its checksum, without verifying it. */
  getEncoded(table: TableName, key: RowKey): Uint8Array | undefined {
    return key.length === 0 ? undefined : this.#tables.get(table)?.get(key);
  }

  scan(table: TableName, bounds: Bounds, limit: number): Chunk<Uint8Array> {
    const rows: Row<Uint8Array>[] = [];
    let bytes = 0;
    for (const { key: stored, value } of this.#tables.get(table)?.getRange(rangeOf(bounds)) ?? []) {
      const key = binaryString(stored);
      if (key === bounds.end) continue;
      if (key < bounds.start) break;
      rows.push({ key, value: decodeRecord(this.path, stored, value) });
      bytes += value.length;
      if (rows.length >= limit || bytes >= SCAN_BYTES) return { rows, more: true };
    }
    return { rows, more: false };
  }

  scanKeys(table: TableName, bounds: Bounds, limit: number): Chunk<true> {
    const rows: Row<true>[] = [];
    for (const stored of this.#tables.get(table)?.getKeys(rangeOf(bounds)) ?? []) {
      const key = binaryString(stored);
      if (key === bounds.end) continue;
      if (key < bounds.start) break;
      if (rows.push({ key, value: true }) >= limit) return { rows, more: true };
    }
    return { rows, more: false };
  }

  /**
   * Makes rows and the state that they lead to durable in one transaction. One call at a time. LMDB reads the memory of the
   * rows later, so it must not be changed.
   * @throws StorageFault `writeFailed` or `writeStalled`. The file must then not be used any more: LMDB would report later
   *   writes as done, or never finish them.
   */
  async write(rows: readonly StoredRow[], state: KvStoreState): Promise<void> {
    const fileFormat = fileFormatOf(state);
    const owner = this.owner && create(KvOwnerSchema, this.owner);
    const body = toBinary(KvStoreStateSchema, { ...state, fileFormat, ...(owner && { owner }) });
    const all = [
      ...rows,
      { table: "about", key: STATE_KEY, encoded: encodeRecord(STATE_KEY, body, new RecordArena()) } as const,
    ];
    const missing = new Set(tablesOfFormat(fileFormat).filter((table) => !this.#tables.has(table)));
    for (const { table } of rows) if (!this.#tables.has(table)) missing.add(table);
    if (missing.size > 0) await this.#openTables([...missing]);
    const change = (): void => {
      for (const { table, key, encoded } of all) {
        if (encoded === undefined) void this.#tables.get(table)?.remove(key);
        else void this.#tables.get(table)?.put(key, encoded);
      }
    };
    await this.#lmdb.commit(this.path, change, this.#watchdogMs);
  }

  /** Must not be called while a write is in flight, because the file may then show either state. */
  pin(): KvPin {
    const file = this.#file.readAgain();
    const { check, release } = this.#lmdb.pin();
    const page: KvPin["page"] = (table, after, maxBytes) => {
      check();
      return this.#page(file, table, after, maxBytes);
    };
    return { state: this.readState(), page, release };
  }

  /** Releases all pins, waits for a write in flight, and closes the file. After a failed write it does not wait. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  /** Closes a file that was replaced, once its pins have been released. */
  async closeWhenReleased(): Promise<void> {
    await this.#lmdb.whenUnpinned();
    await this.close();
  }

  /** The size of the file, and how much of it is in use. */
  usage(): FileUsage {
    return fileUsage(this.#lmdb.root, [this.#lmdb.root, ...this.#tables.values()], PAGE_BYTES);
  }

  async #close(): Promise<void> {
    this.#file.close();
    await this.#lmdb.close();
  }

  /** Creates the tables that do not exist. They cannot be read before that is committed. */
  async #openTables(names: readonly TableName[]): Promise<void> {
    const encoder = { encode: (row: Uint8Array) => row, decode: (row: Uint8Array) => this.#copyOf(row) };
    const options = { ...TABLE_OPTIONS, encoder };
    const opened = new Map<TableName, Database<Uint8Array, RowKey>>();
    const { root } = this.#lmdb;
    const openAll = (): void => {
      for (const name of names) opened.set(name, root.openDB<Uint8Array, RowKey>(name, { ...options }));
    };
    await this.#lmdb.commit(this.path, openAll, this.#watchdogMs, inTransaction(root));
    for (const [name, table] of opened) this.#tables.set(name, table);
  }

  /** lmdb reuses this memory, and sets `length` to the size of the row. By itself it would allocate a buffer for each copy. */
  #copyOf(transient: Uint8Array): Uint8Array {
    const copy = this.#readArena.take(transient.length);
    copy.set(new Uint8Array(transient.buffer, transient.byteOffset, transient.length));
    return copy;
  }

  /** Bypasses LMDB: pages that are read through its map stay resident, so the process would grow by the whole store. */
  #page(file: LmdbFile, table: TableName, after: Uint8Array | undefined, maxBytes: number): PinnedRow[] {
    const tree = findDatabase(file, table);
    const page: PinnedRow[] = [];
    let bytes = 0;
    for (const item of tree === undefined ? [] : readTree(file, tree, { from: Buffer.from(after ?? []) })) {
      if (item.kind === "damage") throw damaged(this.path, "corrupt", `${item.place}: ${item.problem}`);
      if (item.kind === "tree")
        throw damaged(this.path, "corrupt", "it contains a nested database among its records");
      const { key, value: encoded } = item;
      if (after !== undefined && key.compare(after) <= 0) continue;
      page.push({ table, key, encoded });
      bytes += key.length + encoded.length;
      if (bytes >= maxBytes) break;
    }
    return page;
  }
}

/** A reverse range also includes the key `end` and the keys below `start`. */
function rangeOf({ start, end, reverse = false }: Bounds): RangeOptions {
  const from = reverse ? end : start;
  // Both bounds are always named, because lmdb's default skips the keys that begin with a byte below 5.
  const range = { reverse, start: from === "" ? undefined : from, end: reverse ? undefined : end };
  return range as RangeOptions;
}
