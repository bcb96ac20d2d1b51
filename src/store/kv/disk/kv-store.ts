// The tables of the key-value store in one LMDB file. This is the only module of the store that uses LMDB.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { KvOwnerSchema, type KvStoreState, KvStoreStateSchema } from "../../../gen/records/store_pb.js";
import type { StateOwner } from "../../../raft/runtime/ports/machine-hooks.js";
import type { FileUsage } from "../../../raft/storage/lmdb/file-usage.js";
import { inTransaction } from "../../../raft/storage/state/commit-batch.js";
import { verifiedBody } from "../../../raft/storage/state/row-checksum.js";
import { StateEnvironment } from "../../../raft/storage/state/state-environment.js";
import {
  type StateTable,
  scanKeys,
  scanRows,
  TABLE_OPTIONS,
} from "../../../raft/storage/state/state-table.js";
import { isDamage, REBUILD_REMEDY, StorageFault } from "../../../raft/storage/storage-fault.js";
import { requireSpaceFor } from "../../../raft/storage/storage-files.js";
import { type Bounds, binaryString, type Chunk, type RowKey } from "../../../util/rows.js";
import { encodeRecord, RecordArena } from "../tables/kv-record-codec.js";
import { type StoredRow, TABLE_NAMES, type TableFile, type TableName } from "../tables/rows.js";
import { fileFormatOf, STATE_KEY, tablesOfFormat } from "./kv-file-format.js";
import { checkStoreFile, StoreFileCheck, type StoreFileSummary } from "./kv-store-check.js";

const INITIAL_MAP_BYTES = 256 * 1024 * 1024;
const WATCHDOG_MS = 30_000;
/** MDB_PAGE_NOTFOUND, MDB_CORRUPTED, and MDB_BAD_TXN, with which all reads fail after those two. */
const DAMAGED_PAGE_CODES: readonly unknown[] = [-30_797, -30_796, -30_782];

/** A row as it is stored. Copies keep its checksum. */
export interface PinnedRow extends StoredRow {
  readonly key: Uint8Array;
  readonly encoded: Uint8Array;
}

/** The store as of one moment. It must be released, because it keeps LMDB from reusing pages. */
export interface KvPin {
  readonly state: KvStoreState;
  /** The rows of a table in key order, until `maxBytes` is reached; empty at the end. @throws StorageFault */
  page(table: TableName, after: Uint8Array | undefined, maxBytes: number): readonly PinnedRow[];
  release(): void;
}

export class KvStore implements TableFile {
  /** Stored with every write. */
  owner: StateOwner | undefined;
  /** Called before a read throws the fault of a damaged row or page. */
  onDamage: ((fault: unknown) => void) | undefined;
  readonly #lmdb: StateEnvironment;
  /** A table is created when it is first needed, so that the file keeps its earlier format until then. */
  readonly #tables = new Map<TableName, StateTable>();
  readonly #readArena = new RecordArena();
  readonly #watchdogMs: number;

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
    const encoded = this.#getUnverified(table, key);
    return encoded && this.#read(() => verifiedBody(this.path, key, encoded));
  }

  /** Returns a row with its checksum. @throws StorageFault */
  getEncoded(table: TableName, key: RowKey): Uint8Array | undefined {
    const encoded = this.#getUnverified(table, key);
    if (encoded !== undefined) this.#read(() => verifiedBody(this.path, key, encoded));
    return encoded;
  }

  scan(table: TableName, bounds: Bounds, limit: number): Chunk<Uint8Array> {
    const decode = (key: string, stored: Uint8Array) => verifiedBody(this.path, key, this.#copyOf(stored));
    return this.#read(() => scanRows(this.#tables.get(table), bounds, limit, decode));
  }

  scanKeys(table: TableName, bounds: Bounds, limit: number): Chunk<true> {
    return this.#read(() => scanKeys(this.#tables.get(table), bounds, limit));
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
    const { rows, release } = this.#lmdb.pin(this.path);
    const readPage: KvPin["page"] = (table, after, maxBytes) => {
      const found: PinnedRow[] = [];
      let bytes = 0;
      for (const { key, value: encoded } of rows(
        after === undefined ? "" : `${binaryString(after)}\0`,
        table,
      )) {
        verifiedBody(this.path, key, encoded);
        found.push({ table, key, encoded });
        bytes += key.length + encoded.length;
        if (bytes >= maxBytes) break;
      }
      return found;
    };
    const page: KvPin["page"] = (table, after, maxBytes) =>
      this.#read(() => readPage(table, after, maxBytes));
    return { state: this.readState(), page, release };
  }

  /** Releases all pins, waits for a write in flight, and closes the file. After a failed write it does not wait. */
  close(): Promise<void> {
    return this.#lmdb.close();
  }

  /** Closes a file that was replaced, once its pins have been released. */
  async closeWhenReleased(): Promise<void> {
    await this.#lmdb.whenUnpinned();
    await this.close();
  }

  /** The size of the file, and how much of it is in use. */
  usage(): FileUsage {
    return this.#lmdb.usage(this.#tables.values());
  }

  /** Estimates the size of a compact copy. Must not be called while a write is in flight. */
  estimateCopyBytes(): number {
    return this.#lmdb.estimateCopyBytes(TABLE_NAMES);
  }

  /** Creates the tables that do not exist. They cannot be read before that is committed. */
  async #openTables(names: readonly TableName[]): Promise<void> {
    const opened = new Map<TableName, StateTable>();
    const { root } = this.#lmdb;
    const openAll = (): void => {
      for (const name of names) opened.set(name, root.openDB<Uint8Array, RowKey>(name, { ...TABLE_OPTIONS }));
    };
    await this.#lmdb.commit(this.path, openAll, this.#watchdogMs, inTransaction(root));
    for (const [name, table] of opened) this.#tables.set(name, table);
  }

  #getUnverified(table: TableName, key: RowKey): Uint8Array | undefined {
    const rows = key.length === 0 ? undefined : this.#tables.get(table);
    const stored = rows && this.#read(() => this.#lmdb.get(key, rows));
    return stored && this.#copyOf(stored);
  }

  /** Reports only damage, because a caller's key may cause other errors. */
  #read<T>(read: () => T): T {
    try {
      return read();
    } catch (error) {
      const isPage = error instanceof Error && "code" in error && DAMAGED_PAGE_CODES.includes(error.code);
      const fault = isPage
        ? new StorageFault("corrupt", { file: this.path, problem: error.message, remedy: REBUILD_REMEDY })
        : error;
      if (isDamage(fault)) this.onDamage?.(fault);
      throw fault;
    }
  }

  #copyOf(transient: Uint8Array): Uint8Array {
    const copy = this.#readArena.take(transient.length);
    copy.set(transient);
    return copy;
  }
}
