// Keys are bytes, as in etcd. In memory they are strings, so that maps compare them by content. Valid UTF-8 is decoded normally,
// and every other byte becomes a lone surrogate from U+DC80 to U+DCFF, which makes the conversion lossless.

const ESCAPE = 0xdc00;
const LAST_ESCAPE = 0xdcff;
const MAX_BYTES_PER_UNIT = 3;
const ASCII = /^[\0-\x7f]*$/;
/** Keys that fit are converted here, because a buffer for each costs more than the conversion. */
const scratch = Buffer.allocUnsafeSlow(4 * 1024);

let converted = { text: "", binary: "" };

export function keyText(key: Uint8Array): string {
  const units = bufferOf(2 * key.length);
  let length = 0;
  for (let at = 0; at < key.length;) {
    const first = key[at] ?? 0;
    const bytes = sequenceAt(key, at);
    let point = bytes === 0 ? ESCAPE + first : bytes === 1 ? first : first & (0x7f >> bytes);
    for (let next = 1; next < bytes; next += 1) point = (point << 6) | ((key[at + next] ?? 0) & 0x3f);
    if (point > 0xffff) {
      length = putUnit(units, length, 0xd800 + ((point - 0x10000) >> 10));
      point = 0xdc00 + (point & 0x3ff);
    }
    length = putUnit(units, length, point);
    at += Math.max(bytes, 1);
  }
  return units.toString("utf16le", 0, length);
}

/** The inverse of `keyText`. */
export function keyBytes(text: string): Buffer {
  return Buffer.from(binaryKey(text), "latin1");
}

/** `keyBytes` as a string with one character for each byte. */
export function binaryKey(text: string): string {
  if (ASCII.test(text)) return text;
  // A write converts its key several times in a row.
  if (text !== converted.text) converted = { text, binary: encode(text) };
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

function encode(text: string): string {
  const bytes = bufferOf(text.length * MAX_BYTES_PER_UNIT);
  let length = 0;
  for (let at = 0; at < text.length; at += 1) {
    let point = text.codePointAt(at) ?? 0;
    if (point < 0x80 || (point >= ESCAPE && point <= LAST_ESCAPE)) {
      bytes[length++] = point & 0xff;
      continue;
    }
    if (point > 0xffff) at += 1;
    // Like Node.js, replace a lone surrogate that is not an escape.
    else if (point >= 0xd800 && point <= 0xdfff) point = 0xfffd;
    const following = point < 0x800 ? 1 : point <= 0xffff ? 2 : 3;
    bytes[length++] = (0xff80 >> following) | (point >> (6 * following));
    for (let rest = following - 1; rest >= 0; rest -= 1)
      bytes[length++] = 0x80 | ((point >> (6 * rest)) & 0x3f);
  }
  return bytes.toString("latin1", 0, length);
}

/** Returns the length of the UTF-8 character at `at`, or 0 if there is no valid one. */
function sequenceAt(key: Uint8Array, at: number): number {
  const first = key[at] ?? 0;
  if (first < 0x80) return 1;
  if (first < 0xc2 || first > 0xf4) return 0;
  const length = first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
  if (at + length > key.length) return 0;
  for (let next = 1; next < length; next += 1) if (((key[at + next] ?? 0) & 0xc0) !== 0x80) return 0;
  // The second byte rules out overlong forms, surrogates, and code points above U+10FFFF.
  const second = key[at + 1] ?? 0;
  const min = first === 0xe0 ? 0xa0 : first === 0xf0 ? 0x90 : 0x80;
  const max = first === 0xed ? 0x9f : first === 0xf4 ? 0x8f : 0xbf;
  return second >= min && second <= max ? length : 0;
}

function putUnit(target: Buffer, offset: number, unit: number): number {
  target[offset] = unit & 0xff;
  target[offset + 1] = unit >> 8;
  return offset + 2;
}

function bufferOf(bytes: number): Buffer {
  return bytes <= scratch.length ? scratch : Buffer.allocUnsafe(bytes);
}
