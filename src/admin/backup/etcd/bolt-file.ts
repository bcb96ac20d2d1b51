// Reads a bbolt file, the database of etcd. Its pages have no checksums, so every number in them is checked before it is used.

import { createHash } from "node:crypto";
import { readSync, type Stats } from "node:fs";
import { type FileHandle, open } from "node:fs/promises";
import { type DescMessage, fromBinary, type MessageShape } from "@bufbuild/protobuf";
import { PageSet } from "../../../raft/storage/lmdb/page-set.js";
import { messageOf } from "../../../util/thrown.js";
import { type BackupError, damagedBackup, unreadableBackup } from "../backup-error.js";

/** A page begins with its id (8 bytes), type (2), number of elements (2) and number of overflow pages (4). */
const PAGE_HEADER_BYTES = 16;
const ELEMENT_BYTES = 16;
const BRANCH_PAGE = 1;
const LEAF_PAGE = 2;
/** The value of a bucket begins with its root page and a sequence number. If the root is 0, its only page follows inline. */
const BUCKET_HEADER_BYTES = 16;
const BUCKET_FLAG = 1;

const MAGIC = 0xed0cdaed;
const FORMAT_VERSION = 2;
/** The offsets of the fields in the first two pages. */
const META = { magic: 16, version: 20, pageBytes: 24, root: 32, pages: 56, txn: 64, checksum: 72, end: 80 };

/** `etcdctl snapshot save` appends a SHA-256 to the pages, which are multiples of a sector. */
const HASH_BYTES = 32;
const SECTOR_BYTES = 512;
/** A page with its overflow pages holds only a few large values, so a greater length means damage. */
const MAX_NODE_BYTES = 256 * 1024 * 1024;
const READ_BYTES = 1024 * 1024;

export interface BoltEntry {
  readonly key: Buffer;
  readonly value: Buffer;
  /** The position of the value in the file. */
  readonly offset: number;
  readonly isBucket: boolean;
}

interface Meta {
  readonly pageBytes: number;
  readonly root: number;
  readonly pages: number;
  readonly txn: bigint;
}

/** A page with its overflow pages, and its position in the file. */
interface TreeNode {
  readonly bytes: Buffer;
  readonly offset: number;
}

/** Returns true if the file begins like a bbolt file. */
export async function hasBoltMagic(handle: FileHandle): Promise<boolean> {
  const { buffer } = await handle.read(Buffer.alloc(4), 0, 4, META.magic);
  return buffer.readUInt32LE() === MAGIC;
}

/** An open bbolt file. Its methods throw BackupError. */
export class BoltFile {
  readonly size: number;
  readonly hasChecksum: boolean;
  readonly #meta: Meta;
  readonly #buckets = new Map<string, BoltEntry>();

  private constructor(
    readonly path: string,
    private readonly handle: FileHandle,
    private readonly opened: Stats,
  ) {
    this.hasChecksum = opened.size % SECTOR_BYTES === HASH_BYTES;
    this.size = opened.size - (this.hasChecksum ? HASH_BYTES : 0);
    // bbolt falls back to the older meta page if the newer is damaged. Here, that would silently lose the last writes.
    const first = this.#readMeta(0);
    const second = this.#readMeta(first.pageBytes);
    this.#meta = second.txn > first.txn ? second : first;
    const { pages, pageBytes, root } = this.#meta;
    if (this.size < pages * pageBytes || this.size % SECTOR_BYTES !== 0) {
      throw this.damaged(`it is truncated: it has ${opened.size} bytes, and ${pages} pages of ${pageBytes}`);
    }
    for (const entry of this.#walk(root)) {
      if (!entry.isBucket || entry.value.length < BUCKET_HEADER_BYTES) throw this.#invalidPage(entry);
      this.#buckets.set(entry.key.toString("latin1"), entry);
    }
  }

  static async open(path: string): Promise<BoltFile> {
    const handle = await open(path, "r");
    try {
      return new BoltFile(path, handle, await handle.stat());
    } catch (error) {
      await handle.close();
      throw error;
    }
  }

  get bucketNames(): readonly string[] {
    return [...this.#buckets.keys()];
  }

  /** Yields the entries of a bucket in key order. A missing bucket is empty. */
  *entries(bucket: string): Generator<BoltEntry> {
    const { value, offset = 0 } = this.#buckets.get(bucket) ?? {};
    if (value === undefined) return;
    const inline = { bytes: value.subarray(BUCKET_HEADER_BYTES), offset: offset + BUCKET_HEADER_BYTES };
    yield* this.#walk(Number(value.readBigUInt64LE()) || inline);
  }

  /** Searches a small bucket for a key. */
  get(bucket: string, key: string): Buffer | undefined {
    for (const entry of this.entries(bucket)) if (entry.key.toString("latin1") === key) return entry.value;
    return undefined;
  }

  decode<Desc extends DescMessage>(
    schema: Desc,
    { value, offset }: Pick<BoltEntry, "value" | "offset">,
  ): MessageShape<Desc> {
    try {
      return fromBinary(schema, value, { readUnknownFields: false });
    } catch (error) {
      throw this.damaged(`the record at byte ${offset} cannot be decoded (${messageOf(error)})`);
    }
  }

  read(offset: number, length: number): Buffer {
    const bytes = Buffer.allocUnsafe(length);
    if (readSync(this.handle.fd, bytes, 0, length, offset) === length) return bytes;
    throw this.damaged(`it is truncated: it ends before byte ${offset + length}`);
  }

  /** Returns the SHA-256 of the pages, after comparing it with the one in the file, if any. */
  async digest(onProgress: (readBytes: number) => void): Promise<Buffer> {
    const hash = createHash("sha256");
    const buffer = Buffer.allocUnsafe(READ_BYTES);
    for (let offset = 0; offset < this.size; offset += READ_BYTES) {
      const { bytesRead } = await this.handle.read(
        buffer,
        0,
        Math.min(READ_BYTES, this.size - offset),
        offset,
      );
      hash.update(buffer.subarray(0, bytesRead));
      onProgress(offset + bytesRead);
    }
    const digest = hash.digest();
    if (!this.hasChecksum || digest.equals(this.read(this.size, HASH_BYTES))) return digest;
    throw this.damaged("its SHA-256 does not match");
  }

  /** Fails if the file was modified since it was opened, as the database of a running etcd is. */
  async requireUnchanged(): Promise<void> {
    const { mtimeMs, size } = await this.handle.stat();
    if (mtimeMs === this.opened.mtimeMs && size === this.opened.size) return;
    throw unreadableBackup(
      `${this.path} changed while it was read; stop etcd first, or use \`etcdctl snapshot save\``,
    );
  }

  damaged(problem: string): BackupError {
    return damagedBackup(this.path, problem);
  }

  close(): Promise<void> {
    return this.handle.close();
  }

  #readMeta(offset: number): Meta {
    const page = this.read(offset, META.end);
    const pageBytes = page.readUInt32LE(META.pageBytes);
    const isValid =
      page.readUInt32LE(META.magic) === MAGIC &&
      page.readBigUInt64LE(META.checksum) === fnv1a(page.subarray(META.magic, META.checksum)) &&
      pageBytes >= SECTOR_BYTES;
    if (!isValid) throw this.damaged(`its meta page at byte ${offset} is invalid`);
    const version = page.readUInt32LE(META.version);
    if (version !== FORMAT_VERSION) throw unreadableBackup(`${this.path} has bbolt's format ${version}`);
    return {
      pageBytes,
      root: Number(page.readBigUInt64LE(META.root)),
      pages: Number(page.readBigUInt64LE(META.pages)),
      txn: page.readBigUInt64LE(META.txn),
    };
  }

  /** @param root the id of a page, or an inline page */
  *#walk(root: number | TreeNode): Generator<BoltEntry> {
    const visited = new PageSet(this.#meta.pages - 1);
    const pending = [root];
    let lastKey: Buffer = Buffer.alloc(0);
    for (let next = pending.pop(); next !== undefined; next = pending.pop()) {
      const node = typeof next === "number" ? this.#readNode(next, visited) : next;
      const { bytes } = node;
      if (bytes.length < PAGE_HEADER_BYTES) throw this.#invalidPage(node);
      const type = bytes.readUInt16LE(8);
      const end = PAGE_HEADER_BYTES + bytes.readUInt16LE(10) * ELEMENT_BYTES;
      const isValid = type === LEAF_PAGE || (type === BRANCH_PAGE && end > PAGE_HEADER_BYTES);
      if (!isValid || end > bytes.length) throw this.#invalidPage(node);
      if (type === BRANCH_PAGE) {
        for (let at = end - ELEMENT_BYTES; at >= PAGE_HEADER_BYTES; at -= ELEMENT_BYTES) {
          pending.push(Number(bytes.readBigUInt64LE(at + 8)));
        }
        continue;
      }
      for (let at = PAGE_HEADER_BYTES; at < end; at += ELEMENT_BYTES) {
        const entry = leafEntry(node, at);
        if (entry === undefined || lastKey.compare(entry.key) >= 0) throw this.#invalidPage(node);
        lastKey = entry.key;
        yield entry;
      }
    }
  }

  #readNode(id: number, visited: PageSet): TreeNode {
    const { pageBytes, pages } = this.#meta;
    const problem = visited.add(id);
    if (problem !== undefined) throw this.damaged(`its tree refers to page ${id}, but ${problem}`);
    const offset = id * pageBytes;
    const page = this.read(offset, pageBytes);
    const count = 1 + page.readUInt32LE(12);
    if (page.readBigUInt64LE() !== BigInt(id) || id + count > pages || count * pageBytes > MAX_NODE_BYTES) {
      throw this.#invalidPage({ offset });
    }
    return { bytes: count === 1 ? page : this.read(offset, count * pageBytes), offset };
  }

  #invalidPage({ offset }: Pick<TreeNode, "offset">): BackupError {
    return this.damaged(`its page ${Math.floor(offset / this.#meta.pageBytes)} is invalid`);
  }
}

/** An element has flags, the distance to its key, and the lengths of key and value. Returns undefined if they leave the page. */
function leafEntry({ bytes, offset }: TreeNode, at: number): BoltEntry | undefined {
  const keyStart = at + bytes.readUInt32LE(at + 4);
  const valueStart = keyStart + bytes.readUInt32LE(at + 8);
  const valueEnd = valueStart + bytes.readUInt32LE(at + 12);
  if (valueEnd > bytes.length) return undefined;
  return {
    key: bytes.subarray(keyStart, valueStart),
    value: bytes.subarray(valueStart, valueEnd),
    offset: offset + valueStart,
    isBucket: (bytes.readUInt32LE(at) & BUCKET_FLAG) !== 0,
  };
}

function fnv1a(bytes: Uint8Array): bigint {
  let hash = 0xcbf29ce484222325n;
  for (const byte of bytes) hash = BigInt.asUintN(64, (hash ^ BigInt(byte)) * 0x100000001b3n);
  return hash;
}
