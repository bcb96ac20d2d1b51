// The layout of the store's records in LMDB: a checksum, followed by the body.

import { NO_BYTES } from "../../../raft/core/messages.js";
import { CHECKSUM_BYTES, rowChecksum } from "../../../raft/storage/state/row-checksum.js";
import type { RowKey } from "../../../util/rows.js";

const ARENA_CHUNK_BYTES = 16 * 1024;
const MAX_SHARED_BYTES = ARENA_CHUNK_BYTES / 4;

/**
 * Allocates small records from shared chunks, because a separate buffer for each would cost more than the rest of its write.
 * Memory is never reused, because LMDB and readers keep views of it.
 */
export class RecordArena {
  /** The buffer that holds the result of the last `take`, at its `byteOffset`. */
  last = Buffer.alloc(0);
  #chunk = this.last;
  #memory = this.last.buffer;
  #used = 0;

  take(bytes: number): Uint8Array {
    if (bytes > MAX_SHARED_BYTES) {
      this.last = Buffer.allocUnsafeSlow(bytes);
      return new Uint8Array(this.last.buffer, 0, bytes);
    }
    if (this.#used + bytes > this.#chunk.length) {
      this.#chunk = Buffer.allocUnsafeSlow(ARENA_CHUNK_BYTES);
      this.#memory = this.#chunk.buffer;
      this.#used = 0;
    }
    this.last = this.#chunk;
    this.#used += bytes;
    return new Uint8Array(this.#memory, this.#used - bytes, bytes);
  }
}

/** Puts the checksum before `body`. */
export function encodeRecord(key: RowKey, body: Uint8Array, arena: RecordArena): Buffer {
  const stored = arena.take(CHECKSUM_BYTES + body.length);
  stored.set(body, CHECKSUM_BYTES);
  arena.last.writeUInt32BE(rowChecksum(key, body), stored.byteOffset);
  return Buffer.from(stored.buffer, stored.byteOffset, stored.length);
}

/** Like `encodeRecord`, for a value that is encoded in place. */
export function encodeRecordWith<V>(
  key: RowKey,
  codec: { bytes(value: V): number; put(target: Buffer, offset: number, value: V): void },
  value: V,
  arena: RecordArena,
): Uint8Array {
  const bodyBytes = codec.bytes(value);
  const stored = arena.take(CHECKSUM_BYTES + bodyBytes);
  const { byteOffset } = stored;
  codec.put(arena.last, byteOffset + CHECKSUM_BYTES, value);
  arena.last.writeUInt32BE(rowChecksum(key, bodyBytes === 0 ? NO_BYTES : bodyOf(stored)), byteOffset);
  return stored;
}

/** Returns a view of a record's body, without verifying it. */
export function bodyOf(stored: Uint8Array): Uint8Array {
  return stored.subarray(CHECKSUM_BYTES);
}
