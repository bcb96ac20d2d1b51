// Writes the store's file anew without its free pages: LMDB uses them again, but never makes a file smaller. The records are copied to
// a file beside the old one while the store goes on; what was written meanwhile follows, and one rename puts the new file in place.

import { renameSync } from "node:fs";
import { open, readdir, rm } from "node:fs/promises";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { type KvStoreState, KvStoreStateSchema } from "../../../gen/records_pb.js";
import { RaftNodeError } from "../../../node/errors.js";
import { freeSpaceIn } from "../../../storage/space-guard.js";
import { syncFolder } from "../../../storage/storage-files.js";
import { binaryString, bytesOf, type StoredRow, TABLE_NAMES, type TableName } from "../tables/rows.js";
import { type KvPin, KvStore } from "./kv-store.js";

export interface KvFileCompactionParts {
  readonly dir: string;
  readonly store: () => KvStore;
  /** Runs while nothing is being written to the file. */
  readonly betweenWrites: <T>(run: () => Promise<T>) => Promise<T>;
  /** The store has this file from now on. */
  readonly replace: (store: KvStore) => void;
  /** It is unknown which file a crash would leave. */
  readonly fail: (error: unknown) => Error;
}

const PREFIX = "compacted-";
/** A file with less that is free is left as it is. The smallest always have some. */
const MIN_FREE_PART = 0.2;
const MIN_FREE_BYTES = 256 * 1024;
/** What the file system must have left beside the copy: the log is written to as well. */
const MARGIN_BYTES = 64 * 1024 ** 2;
const PAGE_BYTES = 1024 * 1024;
/** So few changes are written while all others wait. */
const LAST_CHANGES = 1_000;
/** Where more is written all the time than can be copied, this often. */
const MAX_ROUNDS = 20;
const INCOMPLETE_STATE = create(KvStoreStateSchema);

/** LMDB knows the files that are open by their names. */
let generation = 0;

let turns: Promise<unknown> = Promise.resolve();

/** The stores of a process may share a disk, and each is checked against the free space: all at once could fill it. */
function inTurn<T>(run: () => Promise<T>): Promise<T> {
  const result = turns.then(run);
  turns = result.catch(() => undefined);
  return result;
}

/** The keys of the rows that were written since the file was pinned. Their values might not fit into memory. */
type Changes = Map<TableName, Set<string>>;

export class KvFileCompaction {
  #changes: Changes | undefined;
  #state = INCOMPLETE_STATE;
  #asked: Promise<boolean> | undefined;
  /** Undefined while others have their turn. */
  #running: Promise<boolean> | undefined;
  #old: KvStore | undefined;
  #isStopped = false;

  constructor(private readonly parts: KvFileCompactionParts) {}

  /** Removes what a crash has left. */
  static async discardLeftovers(dir: string): Promise<void> {
    const names = await readdir(dir);
    const leftovers = names.filter((name) => name.startsWith(PREFIX));
    await Promise.all(leftovers.map((name) => rm(join(dir, name), { force: true })));
  }

  /** Must be told of everything that the file has got. */
  written(rows: readonly StoredRow[], state: KvStoreState): void {
    const changes = this.#changes;
    if (changes === undefined) return;
    for (const { table, key } of rows)
      changes.set(table, (changes.get(table) ?? new Set<string>()).add(binaryString(key)));
    this.#state = state;
  }

  /**
   * Resolves with whether it was done: not if little is free, or the store was closed or replaced meanwhile. Joins what is under way.
   * @throws RaftNodeError `noSpace` when the disk has no room for the copy; StorageFault and errors of the file system, with
   * nothing changed
   */
  run(): Promise<boolean> {
    this.#asked ??= inTurn(() => this.#begin()).finally(() => {
      this.#asked = undefined;
    });
    return this.#asked;
  }

  /** Resolves when nothing is under way any more. Nothing begins until `resume`: it would write while there is no store. */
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
    const { dir, store } = this.parts;
    const { fileBytes, usedBytes, freeBytes } = store().usage();
    const isWorthIt = freeBytes >= Math.max(fileBytes * MIN_FREE_PART, MIN_FREE_BYTES);
    // There, a file in use cannot be replaced.
    if (process.platform === "win32" || !isWorthIt) return false;
    await this.#requireSpace(usedBytes);
    generation += 1;
    const copy = await KvStore.create(join(dir, `${PREFIX}${generation}.mdb`));
    let isDone = false;
    try {
      isDone = await this.#copyTo(copy);
    } finally {
      if (!isDone) {
        await copy.close();
        await KvFileCompaction.discardLeftovers(dir);
      }
    }
    return isDone;
  }

  async #requireSpace(usedBytes: number): Promise<void> {
    const { dir, store } = this.parts;
    const [free, needed] = [await freeSpaceIn(dir), usedBytes + MARGIN_BYTES];
    if (free >= needed) return;
    throw new RaftNodeError(
      "noSpace",
      `to write ${store().path} anew without its free pages takes ${needed} bytes, and the disk has ${free}; delete more, or free space on the disk`,
    );
  }

  async #copyTo(copy: KvStore): Promise<boolean> {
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
      if (this.#isStopped) return false;
      await this.#copyChanged(copy);
    }
    // The last close of a file without a name frees its blocks, which takes long: not the event loop.
    const old = await open(store().path, "r");
    try {
      return await betweenWrites(() => this.#finish(copy));
    } finally {
      await (this.#isStopped ? this.#old?.close() : this.#old?.closeWhenReleased());
      this.#old = undefined;
      await old.close();
    }
  }

  async #copyRows(pin: KvPin, copy: KvStore): Promise<void> {
    for (const table of TABLE_NAMES) {
      let page = pin.page(table, undefined, PAGE_BYTES);
      for (let last = page.at(-1); last !== undefined && !this.#isStopped; last = page.at(-1)) {
        await copy.write(page, INCOMPLETE_STATE);
        page = pin.page(table, last.key, PAGE_BYTES);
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

  async #finish(copy: KvStore): Promise<boolean> {
    const { dir, fail, replace, store } = this.parts;
    await this.#copyChanged(copy);
    if (this.#isStopped) return false;
    await copy.write([], this.#state);
    const old = store();
    try {
      // In one go: a snapshot that begins in between would read the new file and hold on to the old one.
      renameSync(`${copy.path}-lock`, `${old.path}-lock`);
      renameSync(copy.path, old.path);
      copy.path = old.path;
      this.#old = old;
      replace(copy);
      // A reader of a snapshot of the old file may take long.
      this.#changes = undefined;
      await syncFolder(dir);
    } catch (error) {
      throw fail(error);
    }
    return true;
  }

  get #missing(): number {
    return [...(this.#changes?.values() ?? [])].reduce((sum, keys) => sum + keys.size, 0);
  }
}
