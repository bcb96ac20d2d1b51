// How the store's keys become keys of its tables. LMDB limits a key to 1,978 bytes, so a longer one is stored as its
// beginning and a hash, and its record holds the whole key. Long keys with the same beginning are adjacent, but not in order.

import { createHash } from "node:crypto";
import type { KvRecord } from "../../../gen/records/store_pb.js";
import { type Bounds, binaryString } from "../../../util/rows.js";
import { binaryKey, keyOfBinary, keyText } from "../kv-key.js";
import type { KeySpan } from "../kv-key-range.js";

/** Keys up to this length are stored as they are. */
const PLAIN_BYTES = 1_920;
const HASH_BYTES = 32;
export const MAX_STORED_KEY_BYTES = PLAIN_BYTES + HASH_BYTES;
const AFTER_EVERY_HASH = "\xff".repeat(HASH_BYTES + 1);

export function storedKey(key: string): string {
  const binary = binaryKey(key);
  if (!isLong(binary)) return binary;
  return groupOf(binary) + binaryString(createHash("sha256").update(binary, "latin1").digest());
}

/** The key that a record is stored for. */
export function keyOf(stored: string, { longKey }: Pick<KvRecord, "longKey">): string {
  return longKey === undefined ? keyOfBinary(stored) : keyText(longKey);
}

export function isLong(key: string | Uint8Array): boolean {
  return key.length > PLAIN_BYTES;
}

/** Returns the prefix of a long key. Keys that share it are not stored in order. */
export function groupOf(stored: string): string {
  return stored.slice(0, PLAIN_BYTES);
}

/** If a bound of the span is long, they also include long keys outside the span. */
export function storedBounds({ start, end }: KeySpan, reverse = false): Bounds {
  return { start: storedBound(start, "\0"), end: end && storedBound(end, AFTER_EVERY_HASH), reverse };
}

function storedBound(bound: Buffer, hash: string): string {
  const binary = binaryString(bound);
  return isLong(binary) ? groupOf(binary) + hash : binary;
}
