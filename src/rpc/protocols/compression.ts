// Decompresses requests without letting many of them expand at the same time.

import { brotliDecompressSync, gunzipSync } from "node:zlib";
import type { Compression } from "@connectrpc/connect/protocol";
import { compressionBrotli, compressionGzip } from "@connectrpc/connect-node";
import { TaskQueue } from "../../util/task-queue.js";

export const DEFAULT_COMPRESSIONS: Compression[] = [compressionGzip, compressionBrotli];

/** Messages up to this size are decompressed at once, which is faster than using the thread pool. */
const MAX_SYNC_BYTES = 64 * 1024;
const SYNC = new Map([
  [compressionGzip, gunzipSync],
  [compressionBrotli, brotliDecompressSync],
]);

/** The size of a result is not known in advance, so it cannot be reserved. Instead, the process produces one at a time. */
const large = new TaskQueue(1);

/**
 * @param isWanted is asked when the turn of a large message has come. If it returns false, the result is empty
 * @throws ConnectError for a malformed message, or one that exceeds `maxBytes`
 */
export function decompress(
  compression: Compression,
  bytes: Uint8Array,
  maxBytes: number,
  isWanted: () => boolean,
): Uint8Array | Promise<Uint8Array> {
  try {
    const small = SYNC.get(compression)?.(bytes, { maxOutputLength: Math.min(maxBytes, MAX_SYNC_BYTES) });
    if (small !== undefined) return small;
  } catch {
    // The message is large or malformed. The asynchronous function handles both.
  }
  return large.add(async () =>
    isWanted() ? await compression.decompress(bytes, maxBytes) : new Uint8Array(),
  );
}
