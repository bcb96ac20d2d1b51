// Encodes the keys of tables so that their bytes sort as the keys do. Encoded keys are strings with one character for each byte.

import { invalidKey } from "../handlers/invalid-key.js";
import { LIMIT_MESSAGES } from "../protocol/values/library-limits.js";

/** Numbers sort before bigints, and bigints before strings. Strings sort by code point. */
export type KeyPart = string | number | bigint;

/** A single value, or a tuple that sorts element by element. */
export type TableKey = KeyPart | readonly KeyPart[];

/** LMDB allows 1,978 bytes, which must also hold the name of the table. */
export const MAX_KEY_BYTES = 1_024;

const NUMBER = "\x01";
const BIGINT = "\x02";
const STRING = "\x03";
const TUPLE = "\x04";
const END_OF_STRING = "\0";
/** It precedes the bytes 0 and 1 in a string, which are stored as 1 and 2. */
const ESCAPE = "\x01";

const BIGINT_OFFSET = 2n ** 64n;
const BIGINT_BYTES = 9;
const NUMBER_BYTES = 8;
const SIGN_BIT = 1 << 31;
const PRINTABLE_ASCII = /^[ -~]*$/;

const scratch = Buffer.alloc(BIGINT_BYTES);
const scratchNumbers = new DataView(scratch.buffer, scratch.byteOffset);

export class KeyTooLong extends TypeError {}

/** @throws TypeError if the key is invalid or too long */
export function encodeKey(key: unknown): string {
  const encoded = encodeAnyLength(key);
  if (encoded.length <= MAX_KEY_BYTES) return encoded;
  throw new KeyTooLong(LIMIT_MESSAGES.key(MAX_KEY_BYTES, encoded.length));
}

/** Returns the bytes with which all keys begin that start with this string, or with the elements of this tuple. */
export function encodePrefix(prefix: unknown): string {
  const encoded = encodeKey(prefix);
  return typeof prefix === "string" ? encoded.slice(0, -END_OF_STRING.length) : encoded;
}

/** Like `encodeKey`, for the bound of a range. A longer bound is cut where that changes no comparison with a key. */
export function encodeBound(key: unknown): string {
  return encodeAnyLength(key).slice(0, MAX_KEY_BYTES + 1);
}

/** Like `encodePrefix`, but a prefix that is too long matches no key. */
export function encodePrefixBound(prefix: unknown): string {
  const encoded = encodeBound(prefix);
  return typeof prefix === "string" ? encoded.slice(0, -END_OF_STRING.length) : encoded;
}

function encodeAnyLength(key: unknown): string {
  if (!Array.isArray(key)) return encodePart(key);
  let encoded = TUPLE;
  // Commands in the log may have used an array with gaps, which are skipped.
  for (let at = 0; at < key.length; at += 1) if (at in key) encoded += encodePart(key[at]);
  return encoded;
}

export function isKeyPart(part: unknown): part is KeyPart {
  if (typeof part === "string") return part.isWellFormed();
  if (typeof part === "number") return !Number.isNaN(part);
  return typeof part === "bigint" && part >= -BIGINT_OFFSET && part < BIGINT_OFFSET;
}

/** @param start where the key begins in `encoded` */
export function decodeKey(encoded: string, start = 0): TableKey {
  const isTuple = encoded[start] === TUPLE;
  const parts: KeyPart[] = [];
  for (let at = isTuple ? start + 1 : start; at < encoded.length;) {
    const kind = encoded[at];
    const end =
      kind === STRING
        ? encoded.indexOf(END_OF_STRING, at)
        : at + 1 + (kind === NUMBER ? NUMBER_BYTES : BIGINT_BYTES);
    const part =
      kind === NUMBER ? decodeNumber(encoded, at + 1) : decodePart(kind, encoded.slice(at + 1, end));
    if (!isTuple) return part;
    parts.push(part);
    at = kind === STRING ? end + 1 : end;
  }
  return isTuple ? parts : "";
}

/** No encoded part is the beginning of another. @throws TypeError if it cannot be part of a key */
export function encodePart(part: unknown): string {
  if (!isKeyPart(part)) throw invalidKey(part);
  if (typeof part === "number") return encodeNumber(part);
  if (typeof part === "bigint") {
    scratch.writeUInt8(part < 0n ? 0 : 1);
    scratch.writeBigUInt64BE(BigInt.asUintN(64, part), 1);
    return BIGINT + scratch.toString("latin1");
  }
  if (PRINTABLE_ASCII.test(part)) return STRING + part + END_OF_STRING;
  const bytes = Buffer.from(part).toString("latin1");
  return STRING + bytes.replaceAll(ESCAPE, `${ESCAPE}\x02`).replaceAll("\0", `${ESCAPE}\x01`) + END_OF_STRING;
}

function decodePart(kind: string | undefined, bytes: string): KeyPart {
  if (kind === STRING) {
    if (PRINTABLE_ASCII.test(bytes)) return bytes;
    return Buffer.from(
      bytes.replaceAll(`${ESCAPE}\x01`, "\0").replaceAll(`${ESCAPE}\x02`, ESCAPE),
      "latin1",
    ).toString();
  }
  scratch.write(bytes, "latin1");
  return scratch.readBigUInt64BE(1) - (scratch[0] === 0 ? BIGINT_OFFSET : 0n);
}

/** Flipping the sign bit, or all bits of a negative number, makes the bytes sort numerically. */
function encodeNumber(value: number): string {
  // Adding 0 turns -0 into 0.
  scratchNumbers.setFloat64(0, value + 0);
  const high = scratchNumbers.getInt32(0) ^ (value < 0 ? ~0 : SIGN_BIT);
  const low = scratchNumbers.getInt32(4) ^ (value < 0 ? ~0 : 0);
  return String.fromCharCode(
    NUMBER.charCodeAt(0),
    high >>> 24,
    (high >>> 16) & 0xff,
    (high >>> 8) & 0xff,
    high & 0xff,
    low >>> 24,
    (low >>> 16) & 0xff,
    (low >>> 8) & 0xff,
    low & 0xff,
  );
}

function decodeNumber(encoded: string, start: number): number {
  const high = wordAt(encoded, start);
  const isNegative = (high & SIGN_BIT) === 0;
  scratchNumbers.setInt32(0, high ^ (isNegative ? ~0 : SIGN_BIT));
  scratchNumbers.setInt32(4, wordAt(encoded, start + 4) ^ (isNegative ? ~0 : 0));
  const value = scratchNumbers.getFloat64(0);
  // V8 allocates no memory for a number that it knows to be a small integer.
  return (value | 0) === value ? value | 0 : value;
}

function wordAt(bytes: string, at: number): number {
  return (
    (bytes.charCodeAt(at) << 24) |
    (bytes.charCodeAt(at + 1) << 16) |
    (bytes.charCodeAt(at + 2) << 8) |
    bytes.charCodeAt(at + 3)
  );
}
