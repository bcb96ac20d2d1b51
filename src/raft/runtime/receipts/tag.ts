// A keyed entry carries its idempotency key in its `context`, as a tag: a magic number, the retention, the hash of the key, and the
// hash of the request. The command itself is unchanged. A stamp may follow the tag.

import { hash } from "node:crypto";
import { InvariantViolation } from "../../core/errors.js";
import { STAMPED_TAG_BYTES, TAG_MAGIC } from "../../shared/stamped-key.js";

/** The number of a retention is also that of its table of receipts. */
export const LONG_RETENTION = 1;
export const SHORT_RETENTION = 2;

const RETENTION_AT = TAG_MAGIC.length;
const HASH_BYTES = 12;
const KEY_AT = RETENTION_AT + 1;
const FINGERPRINT_AT = KEY_AT + HASH_BYTES;
export const TAG_BYTES: number = FINGERPRINT_AT + HASH_BYTES;

/** A digest as a string costs less than one in a buffer of its own. */
export function digestOf(data: Uint8Array | string): string {
  return hash("sha256", data, "binary");
}

/** @param request the `digestOf` what a retry must repeat */
export function tagOf(key: string, request: string, isOfOneCall: boolean): Uint8Array {
  const tag = Buffer.allocUnsafe(TAG_BYTES);
  tag.set(TAG_MAGIC);
  tag[RETENTION_AT] = isOfOneCall ? SHORT_RETENTION : LONG_RETENTION;
  const keyDigest = digestOf(key);
  for (let at = 0; at < HASH_BYTES; at += 1) {
    tag[KEY_AT + at] = keyDigest.charCodeAt(at);
    tag[FINGERPRINT_AT + at] = request.charCodeAt(at);
  }
  return tag;
}

/** Another implementation of Raft may put anything into a context. */
export function isTag(context: Uint8Array): boolean {
  if (context.length !== TAG_BYTES) return false;
  const hasMagic = context[0] === TAG_MAGIC[0] && context[1] === TAG_MAGIC[1] && context[2] === TAG_MAGIC[2];
  return hasMagic && (retentionOf(context) === LONG_RETENTION || retentionOf(context) === SHORT_RETENTION);
}

/** Returns the context of an entry without the stamp that may follow a tag. */
export function withoutStamp(context: Uint8Array): Uint8Array {
  return context.length === STAMPED_TAG_BYTES ? context.subarray(0, TAG_BYTES) : context;
}

export function retentionOf(tag: Uint8Array): number {
  return byteAt(tag, RETENTION_AT);
}

/** Returns 32 bits of the key's hash. Each of its three words is independent of the others. */
export function keyWord(tag: Uint8Array, word: 0 | 1 | 2): number {
  const at = KEY_AT + 4 * word;
  const low = byteAt(tag, at) | (byteAt(tag, at + 1) << 8) | (byteAt(tag, at + 2) << 16);
  return (low | (byteAt(tag, at + 3) << 24)) >>> 0;
}

export function isSameKey(one: Uint8Array, other: Uint8Array): boolean {
  return Buffer.compare(one.subarray(0, FINGERPRINT_AT), other.subarray(0, FINGERPRINT_AT)) === 0;
}

export function isSameRequest(one: Uint8Array, other: Uint8Array): boolean {
  return Buffer.compare(one.subarray(0, TAG_BYTES), other.subarray(0, TAG_BYTES)) === 0;
}

function byteAt(tag: Uint8Array, at: number): number {
  const byte = tag[at];
  if (byte === undefined)
    throw new InvariantViolation(`the tag of an idempotency key has only ${tag.length} bytes`);
  return byte;
}
