// The layout of a record in LMDB: a CRC-32 of key and body, followed by the body. The checksum covers the key, so that a record
// under the wrong key is detected.

import { crc32 } from "../../../storage/checksum.js";
import { REBUILD_REMEDY, StorageFault } from "../../../storage/storage-fault.js";

const CHECKSUM_BYTES = 4;
const ARENA_CHUNK_BYTES = 64 * 1024;

/**
 * Allocates the records of one batch from large chunks, because a separate buffer for each would cost more than the rest of its
 * write. Memory is never reused, because LMDB reads it later.
 */
export class RecordArena {
  #chunk = Buffer.alloc(0);
  #used = 0;

  take(bytes: number): Buffer {
    if (this.#used + bytes > this.#chunk.length) {
      this.#chunk = Buffer.allocUnsafeSlow(Math.max(bytes, ARENA_CHUNK_BYTES));
      this.#used = 0;
    }
    this.#used += bytes;
    return this.#chunk.subarray(this.#used - bytes, this.#used);
  }
}

/** Puts the checksum before `body`. */
export function encodeRecord(key: Uint8Array, body: Uint8Array, arena: RecordArena): Buffer {
  const stored = arena.take(CHECKSUM_BYTES + body.length);
  stored.set(body, CHECKSUM_BYTES);
  stored.writeUInt32BE(crc32(body, crc32(key)), 0);
  return stored;
}

/** Like `encodeRecord`, for a body that `put` writes in place. */
export function encodeRecordWith(
  key: Uint8Array,
  bodyBytes: number,
  arena: RecordArena,
  put: (target: Buffer, offset: number) => void,
): Buffer {
  const stored = arena.take(CHECKSUM_BYTES + bodyBytes);
  put(stored, CHECKSUM_BYTES);
  stored.writeUInt32BE(crc32(stored.subarray(CHECKSUM_BYTES), crc32(key)), 0);
  return stored;
}

/**
 * Verifies a stored record and returns its body, as a view into `stored`.
 * @param file the source of the record, for the error message
 * @throws StorageFault `checksum`
 */
export function decodeRecord(file: string, key: Uint8Array, stored: Uint8Array): Uint8Array {
  const body = stored.subarray(CHECKSUM_BYTES);
  const checksum =
    ((stored[0] ?? 0) << 24) | ((stored[1] ?? 0) << 16) | ((stored[2] ?? 0) << 8) | (stored[3] ?? 0);
  if (stored.length < CHECKSUM_BYTES || checksum >>> 0 !== crc32(body, crc32(key))) {
    throw new StorageFault("checksum", {
      file,
      key: JSON.stringify(Buffer.from(key).toString("utf8")),
      problem: "the record is corrupt",
      remedy: REBUILD_REMEDY,
    });
  }
  return body;
}
