// Keys are bytes, as in etcd. In memory they are strings, so that maps compare them by content. Valid UTF-8 is decoded normally,
// and every other byte becomes a lone surrogate from U+DC80 to U+DCFF, which makes the conversion lossless.

import { isUtf8 } from "node:buffer";

const ESCAPE = 0xdc00;
const LAST_ESCAPE = 0xdcff;
const MAX_BYTES_PER_UNIT = 3;
const ASCII = /^[\0-\x7f]*$/;

let converted = { text: "", binary: "" };

export function keyText(bytes: Uint8Array): string {
  const key = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  if (isUtf8(key)) return key.toString("utf8");
  let text = "";
  let start = 0;
  for (let at = 0; at < key.length; ) {
    const length = sequenceAt(key, at);
    if (length === 0) {
      if (start < at) text += key.toString("utf8", start, at);
      text += String.fromCharCode(ESCAPE + (key[at] ?? 0));
      start = at + 1;
    }
    at += Math.max(length, 1);
  }
  return text + key.toString("utf8", start);
}

/** The inverse of `keyText`. */
export function keyBytes(text: string): Buffer {
  if (text.isWellFormed()) return Buffer.from(text, "utf8");
  const bytes = Buffer.allocUnsafe(text.length * MAX_BYTES_PER_UNIT);
  let length = 0;
  let start = 0;
  for (let at = 0; at < text.length; at += 1) {
    const unit = text.charCodeAt(at);
    // The second half of a surrogate pair is not an escape.
    if (unit >= 0xd800 && unit < ESCAPE) at += 1;
    if (unit < ESCAPE || unit > LAST_ESCAPE) continue;
    if (start < at) length += bytes.write(text.slice(start, at), length, "utf8");
    bytes[length] = unit - ESCAPE;
    length += 1;
    start = at + 1;
  }
  length += bytes.write(text.slice(start), length, "utf8");
  return bytes.subarray(0, length);
}

/** `keyBytes` as a string with one character for each byte. */
export function binaryKey(text: string): string {
  if (ASCII.test(text)) return text;
  // A write converts its key several times in a row.
  if (text !== converted.text) converted = { text, binary: keyBytes(text).toString("latin1") };
  return converted.binary;
}

/** The inverse of `binaryKey`. */
export function keyOfBinary(binary: string): string {
  return ASCII.test(binary) ? binary : keyText(Buffer.from(binary, "latin1"));
}

/** The length of `keyBytes`. */
export function keyLength(text: string): number {
  return binaryKey(text).length;
}

/** Returns the length of the UTF-8 character at `at`, or 0 if there is no valid one. */
function sequenceAt(key: Buffer, at: number): number {
  const first = key[at] ?? 0;
  if (first < 0x80) return 1;
  if (first < 0xc2 || first > 0xf4) return 0;
  const length = first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
  return at + length <= key.length && isUtf8(key.subarray(at, at + length)) ? length : 0;
}
