// Rewrites the store's file without its free pages. The rows are copied to a new file while the store keeps running. Then the rows
// that changed meanwhile are copied, and the files are swapped.

import { create } from "@bufbuild/protobuf";
import { type KvStoreState, KvStoreStateSchema } from "../../../gen/records/store_pb.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { canReplaceOpenFiles, copyAndSwap } from "../../../raft/storage/lmdb/copy-and-swap.js";
import { freeSpaceIn } from "../../../raft/storage/space-guard.js";
import { StorageFault } from "../../../raft/storage/storage-fault.js";
import { binaryString, bytesOf } from "../../../util/rows.js";
import { SerialQueue } from "../../../util/serial-queue.js";
import { type StoredRow, TABLE_NAMES, type TableName } from "../tables/rows.js";
import { pagesOf } from "./kv-snapshot-format.js";
import { type KvPin, KvStore } from "./kv-store.js";

export interface KvFileCompactionParts {
  readonly dir: string;
  readonly store: () => KvStore;
  /** Runs while nothing is being written to the file. */
  readonly betweenWrites: <T>(run: () => Promise<T>) => Promise<T>;
  /** Switches the store to the new file. */
  readonly replace: (store: KvStore) => void;
  /** Fails the store, when it is unknown which file would survive a crash. */
  readonly fail: (error: unknown) => Error;
}

export const COMPACTED_PREFIX = "compacted";
/** A file with fewer free pages than this is compacted only if its pages are half empty. Even the smallest files have some. */
const MIN_FREE_PART = 0.2;
const MIN_FREE_BYTES = 256 * 1024;
/** The disk space that must remain after the copy, because the log keeps growing too. */
const MARGIN_BYTES = 64 * 1024 ** 2;
const PAGE_BYTES = 1024 * 1024;
/** At most this many changes are copied while writes are paused. */
const LAST_CHANGES = 1_000;
/** Limits the catch-up rounds if rows change faster than they can be copied. */
const MAX_ROUNDS = 20;
const INCOMPLETE_STATE = create(KvStoreStateSchema);

/** Runs one compaction per process at a time. Stores may share a disk, and concurrent copies could together fill it. */
const compactions = new SerialQueue();

/** The keys of the rows that were written since the file was pinned. Their values might not fit into memory. */
type Changes = Map<TableName, Set<string>>;

export class KvFileCompaction {
  #changes: Changes | undefined;
  #state = INCOMPLETE_STATE;
  #asked: Promise<boolean> | undefined;
  /** Undefined while waiting for other stores' compactions. */
  #running: Promise<boolean> | undefined;
  #old: KvStore | undefined;
  #isStopped = false;

  constructor(private readonly parts: KvFileCompactionParts) {}

  /** Must be called for every write to the file. */
  written(rows: readonly StoredRow[], state: KvStoreState): void {
    const changes = this.#changes;
    if (changes === undefined) return;
    for (const { table, key } of rows)
      changes.set(table, (changes.get(table) ?? new Set<string>()).add(binaryString(key)));
    this.#state = state;
  }

  /**
   * Compacts the file, or joins a compaction in flight. Resolves with false if the file has little free space, or if the store
   * was closed or replaced meanwhile.
   * @throws RaftNodeError `noSpace` if the disk has no space for the copy. StorageFault and file system errors leave the store
   *   unchanged.
   */
  run(): Promise<boolean> {
    this.#asked ??= compactions
      .add(() => this.#begin())
      .finally(() => {
        this.#asked = undefined;
      });
    return this.#asked;
  }

  /** Resolves when no compaction is in flight. None starts until `resume`, because it would write while there is no store. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#old?.close();
    await this.#running?.catch(() => undefined);
  }

  resume(): void {
    this.#isStopped = false;
  }

  async #begin(): Promise<boolean> {
    if (this.#isStopped) return false;
    this.#running = this.#run().finally(() => {
      this.#running = undefined;
      this.#changes = undefined;
    });
    return this.#running;
  }

  async #run(): Promise<boolean> {
    const { store } = this.parts;
    if (!canReplaceOpenFiles() || !(await this.#isWorthIt())) return false;
    await this.#requireSpace(store().usage().usedBytes);
    return copyAndSwap({
      file: store().path,
      prefix: COMPACTED_PREFIX,
      create: (path) => KvStore.create(path),
      fill: (copy, swap) => this.#fill(copy, swap),
      closeReplaced: async () => {
        await (this.#isStopped ? this.#old?.close() : this.#old?.closeWhenReleased());
        this.#old = undefined;
      },
    }).then(({ isReplaced }) => isReplaced);
  }

  async #isWorthIt(): Promise<boolean> {
    const { betweenWrites, store } = this.parts;
    const { fileBytes, freeBytes } = store().usage();
    if (freeBytes >= Math.max(fileBytes * MIN_FREE_PART, MIN_FREE_BYTES)) return true;
    const copyBytes = await betweenWrites(async () => store().estimateCopyBytes());
    // An estimate needs a wide margin, or a full node would copy the same file every minute.
    return fileBytes - copyBytes >= Math.max(copyBytes, MIN_FREE_BYTES);
  }

  async #requireSpace(usedBytes: number): Promise<void> {
    const { dir, store } = this.parts;
    const free = await freeSpaceIn(dir);
    const needed = usedBytes + MARGIN_BYTES;
    if (free >= needed) return;
    throw new RaftNodeError(
      "noSpace",
      `compacting ${store().path} needs ${needed} bytes, and the disk has ${free} free; delete more keys, or free space on the disk`,
    );
  }

  async #fill(copy: KvStore, swap: () => Promise<void>): Promise<void> {
    const { betweenWrites, store } = this.parts;
    const pin = await betweenWrites(async () => {
      this.#changes = new Map();
      const pinned = store().pin();
      this.#state = pinned.state;
      return pinned;
    });
    try {
      await this.#copyRows(pin, copy);
    } finally {
      pin.release();
    }
    for (let round = 0; round < MAX_ROUNDS && this.#missing > LAST_CHANGES; round += 1) {
      if (this.#isStopped) return;
      await this.#copyChanged(copy);
    }
    await betweenWrites(() => this.#finish(copy, swap));
  }

  async #copyRows(pin: KvPin, copy: KvStore): Promise<void> {
    for (const table of TABLE_NAMES) {
      for (const page of pagesOf(pin, table, PAGE_BYTES)) {
        if (this.#isStopped) return;
        await copy.write(page, INCOMPLETE_STATE);
      }
    }
  }

  /** Copies the rows as they are now. A later write to one of them is a change again. */
  async #copyChanged(copy: KvStore): Promise<void> {
    const changes: Changes = this.#changes ?? new Map();
    this.#changes = new Map();
    let page: StoredRow[] = [];
    let bytes = 0;
    for (const [table, keys] of changes) {
      for (const binary of keys) {
        if (this.#isStopped) return;
        const key = bytesOf(binary);
        const encoded = this.parts.store().getEncoded(table, key);
        page.push({ table, key, encoded });
        bytes += key.length + (encoded?.length ?? 0);
        if (bytes < PAGE_BYTES) continue;
        await copy.write(page, INCOMPLETE_STATE);
        page = [];
        bytes = 0;
      }
    }
    await copy.write(page, INCOMPLETE_STATE);
  }

  async #finish(copy: KvStore, swap: () => Promise<void>): Promise<void> {
    const { fail, replace, store } = this.parts;
    await this.#copyChanged(copy);
    if (this.#isStopped) return;
    copy.owner = store().owner;
    await copy.write([], this.#state);
    const old = store();
    await swap().catch((error: unknown) => {
      throw error instanceof StorageFault ? fail(error) : error;
    });
    copy.path = old.path;
    this.#old = old;
    replace(copy);
    // Stop tracking changes now, because a snapshot reader may keep the old file open for a long time.
    this.#changes = undefined;
  }

  get #missing(): number {
    return [...(this.#changes?.values() ?? [])].reduce((sum, keys) => sum + keys.size, 0);
  }
}
