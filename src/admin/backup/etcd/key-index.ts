// etcd orders its records by revision, and the store orders them by key. This temporary LMDB file translates between the two, so
// that memory does not grow with the number of keys. It holds positions in etcd's file, not values.

import { mkdtemp, rm } from "node:fs/promises";
import { join } from "node:path";
import { type Database, open, type RootDatabase } from "lmdb";
import { environmentOptions } from "../../../raft/storage/lmdb/environment-options.js";
import { requireSpaceFor } from "../../../raft/storage/storage-files.js";

/** Locates one version of a key in etcd's file. */
export interface VersionRef {
  readonly offset: number;
  readonly length: number;
  readonly version: bigint;
  readonly lease: bigint;
}

const INITIAL_MAP_BYTES = 256 * 1024 * 1024;

/** Its methods throw the errors of LMDB and of the file system. */
export class KeyIndex {
  readonly #root: RootDatabase<Buffer, Uint8Array>;
  readonly #newest: Database<Buffer, Uint8Array>;
  readonly #replaced: Database<Buffer, Uint8Array>;

  private constructor(private readonly dir: string) {
    const options = environmentOptions(join(dir, "index.mdb"));
    this.#root = open<Buffer, Uint8Array>({ ...options, noSync: true, mapSize: INITIAL_MAP_BYTES });
    const table = { encoding: "binary", keyEncoding: "binary" } as const;
    this.#newest = this.#root.openDB("newest", table);
    this.#replaced = this.#root.openDB("replaced", table);
  }

  static async create(parent: string): Promise<KeyIndex> {
    const dir = await mkdtemp(join(parent, "etcd-index-"));
    try {
      await requireSpaceFor(join(dir, "index.mdb"));
      return new KeyIndex(dir);
    } finally {
      // An open file outlives its name, so even a killed process leaves nothing behind. Windows refuses this until `close`.
      await rm(dir, { recursive: true, force: true }).catch(() => {});
    }
  }

  /** Runs several calls of `set` in one transaction. */
  batch<T>(work: () => T): T {
    return this.#root.transactionSync(work);
  }

  /**
   * Records a change of a key, and returns the version that it replaced.
   * @param change identifies the change for `replacedBy`
   * @param ref undefined for a deletion
   */
  set(change: Uint8Array, key: Uint8Array, ref: VersionRef | undefined): VersionRef | undefined {
    const previous = this.#newest.get(key);
    if (previous !== undefined) this.#replaced.putSync(change, previous);
    if (ref === undefined) this.#newest.removeSync(key);
    else this.#newest.putSync(key, encode(ref));
    return previous && decode(previous);
  }

  replacedBy(change: Uint8Array): VersionRef | undefined {
    const previous = this.#replaced.get(change);
    return previous && decode(previous);
  }

  /** Returns the newest version of every key that exists, in key order. */
  newest(): Iterable<VersionRef> {
    return this.#newest.getRange().map(({ value }) => decode(value));
  }

  async close(): Promise<void> {
    await this.#root.close();
    await rm(this.dir, { recursive: true, force: true });
  }
}

function encode({ offset, length, version, lease }: VersionRef): Buffer {
  const bytes = Buffer.allocUnsafe(26);
  bytes.writeUIntBE(offset, 0, 6);
  bytes.writeUInt32BE(length, 6);
  bytes.writeBigInt64BE(version, 10);
  bytes.writeBigInt64BE(lease, 18);
  return bytes;
}

function decode(bytes: Buffer): VersionRef {
  return {
    offset: bytes.readUIntBE(0, 6),
    length: bytes.readUInt32BE(6),
    version: bytes.readBigInt64BE(10),
    lease: bytes.readBigInt64BE(18),
  };
}
