// Decodes HPACK header blocks (RFC 7541). A field is an index into a table, or a literal that may be added to it.

import { constants } from "node:http2";
import { ConnectionError } from "./protocol.js";
import { type Field, STATIC_TABLE } from "./static-table.js";

const MAX_TABLE_BYTES = 4_096;
/** The overhead that RFC 7541 adds to the size of each field. */
const FIELD_BYTES = 32;
const MAX_NUMBER = 0x0fff_ffff;
const NO_BYTES = Buffer.alloc(0);
/** The length of the code for each byte, followed by that of the end-of-string code. */
const CODE_BITS = `
13 23 28 28 28 28 28 28 28 24 30 28 28 30 28 28
28 28 28 28 28 28 30 28 28 28 28 28 28 28 28 28
6 10 10 12 13 6 8 11 10 10 8 11 8 6 6 6
5 5 5 6 6 6 6 6 6 6 7 8 15 6 12 10
13 6 7 7 7 7 7 7 7 7 7 7 7 7 7 7
7 7 7 7 7 7 7 7 8 7 8 13 19 13 14 6
15 5 6 5 6 5 6 6 6 5 7 7 6 6 6 5
6 7 6 5 5 6 7 7 7 7 7 15 11 14 13 28
20 22 20 20 22 22 22 23 22 23 23 23 23 23 24 23
24 24 22 23 24 23 23 23 23 21 22 23 22 23 23 24
22 21 20 22 22 23 23 21 23 22 22 24 21 22 23 23
21 21 22 21 23 22 23 23 20 22 22 22 23 22 22 23
26 26 20 19 22 23 22 25 26 26 26 27 27 26 24 25
19 21 26 27 27 26 27 24 21 21 26 26 28 27 27 27
20 24 20 21 22 21 21 23 22 22 25 25 24 24 26 23
26 27 26 26 27 27 27 27 27 28 27 27 27 27 27 26
30`
  .trim()
  .split(/\s+/)
  .map(Number);
const END = 256;
const MAX_BITS = 30;
const MIN_BITS = 5;

/** The bytes in the order of their codes. */
const SYMBOLS = CODE_BITS.map((_, symbol) => symbol).sort((a, b) => bitsOf(a) - bitsOf(b) || a - b);
/** These tables hold, by code length, the first longer code and the offset from a code to its index in `SYMBOLS`. */
const LIMITS = new Array<number>(MAX_BITS + 1).fill(0);
const OFFSETS = new Array<number>(MAX_BITS + 1).fill(0);

let code = 0;
let index = 0;

export class HeaderDecoder {
  /** The dynamic table, oldest entry first. */
  readonly #table: Field[] = [];
  #tableBytes = 0;
  #maxTableBytes = MAX_TABLE_BYTES;
  /** The block that is being decoded. */
  #block: Buffer = NO_BYTES;
  #at = 0;

  /** Changes whenever the dynamic table does, because the same bytes may then decode differently. */
  tableVersion = 0;

  constructor(private readonly maxListBytes: number) {}

  /**
   * Returns the fields in order, or undefined if they exceed the limit. A small block can decode to a large list.
   * @throws ConnectionError, after which the decoder is unusable
   */
  decode(block: Buffer): readonly Field[] | undefined {
    this.#block = block;
    this.#at = 0;
    const fields: Field[] = [];
    let listBytes = 0;
    while (this.#at < block.length) {
      const field = this.#next(fields.length === 0 && listBytes === 0);
      if (field === undefined) continue;
      listBytes += sizeOf(field);
      if (listBytes <= this.maxListBytes) fields.push(field);
    }
    // The block is a view of a socket read, which must not stay in memory until the next request.
    this.#block = NO_BYTES;
    return listBytes <= this.maxListBytes ? fields : undefined;
  }

  /** Returns the next field, or undefined for a table size update. */
  #next(isFirst: boolean): Field | undefined {
    const first = this.#block[this.#at] ?? 0;
    if ((first & 0x80) !== 0) return this.#field(this.#number(7));
    if ((first & 0x40) !== 0) {
      const field = this.#literal(6);
      this.#add(field);
      return field;
    }
    if ((first & 0x20) === 0) return this.#literal(4);
    const maxTableBytes = this.#number(5);
    if (!isFirst) throw malformed("the dynamic table is resized in the middle of a header block");
    if (maxTableBytes > MAX_TABLE_BYTES)
      throw malformed("the dynamic table would exceed SETTINGS_HEADER_TABLE_SIZE");
    this.#maxTableBytes = maxTableBytes;
    this.#evict();
    return undefined;
  }

  #literal(prefixBits: number): Field {
    const number = this.#number(prefixBits);
    const name = number === 0 ? this.#text() : this.#field(number)[0];
    return [name, this.#text()];
  }

  #field(number: number): Field {
    const dynamic = number - STATIC_TABLE.length;
    const field = dynamic < 0 ? STATIC_TABLE[number] : this.#table[this.#table.length - 1 - dynamic];
    if (number === 0 || field === undefined) throw malformed(`there is no header field with index ${number}`);
    return field;
  }

  #add(field: Field): void {
    this.#table.push(field);
    this.#tableBytes += sizeOf(field);
    this.#evict();
  }

  #evict(): void {
    this.tableVersion += 1;
    while (this.#tableBytes > this.#maxTableBytes) {
      const oldest = this.#table.shift();
      if (oldest === undefined) return;
      this.#tableBytes -= sizeOf(oldest);
    }
  }

  #number(prefixBits: number): number {
    const limit = 2 ** prefixBits - 1;
    let value = this.#byte() & limit;
    if (value < limit) return value;
    for (let shift = 1; ; shift *= 128) {
      const byte = this.#byte();
      value += (byte & 0x7f) * shift;
      if (value > MAX_NUMBER || shift > MAX_NUMBER) throw malformed("an integer is too large");
      if (byte < 0x80) return value;
    }
  }

  #text(): string {
    const isHuffman = ((this.#block[this.#at] ?? 0) & 0x80) !== 0;
    const length = this.#number(7);
    const bytes = this.#block.subarray(this.#at, this.#at + length);
    if (bytes.length < length) throw malformed("a header block ends in the middle of a field");
    this.#at += length;
    const text = isHuffman ? decodeHuffman(bytes) : bytes.toString("latin1");
    if (text === undefined) throw malformed("a string has an invalid Huffman code");
    return text;
  }

  #byte(): number {
    const byte = this.#block[this.#at];
    if (byte === undefined) throw malformed("a header block ends in the middle of a field");
    this.#at += 1;
    return byte;
  }
}

function sizeOf([name, value]: Field): number {
  return name.length + value.length + FIELD_BYTES;
}

function malformed(problem: string): ConnectionError {
  return new ConnectionError(constants.NGHTTP2_COMPRESSION_ERROR, problem);
}

for (let bits = 1; bits <= MAX_BITS; bits += 1) {
  const count = CODE_BITS.filter((length) => length === bits).length;
  OFFSETS[bits] = index - code;
  code += count;
  index += count;
  LIMITS[bits] = code;
  code *= 2;
}

function bitsOf(symbol: number): number {
  return CODE_BITS[symbol] ?? 0;
}

/**
 * Decodes the Huffman code of RFC 7541, appendix B. It is canonical, so the lengths determine the codes. Returns undefined for an
 * invalid encoding.
 */
export function decodeHuffman(bytes: Uint8Array): string | undefined {
  let text = "";
  let value = 0;
  let bits = 0;
  for (const byte of bytes) {
    for (let bit = 7; bit >= 0; bit -= 1) {
      value = value * 2 + ((byte >> bit) & 1);
      bits += 1;
      if (bits < MIN_BITS || value >= (LIMITS[bits] ?? 0)) continue;
      const symbol = SYMBOLS[value + (OFFSETS[bits] ?? 0)];
      if (symbol === undefined || symbol === END) return undefined;
      text += String.fromCharCode(symbol);
      value = 0;
      bits = 0;
    }
  }
  // The padding must be a prefix of the end-of-string code: only ones, and fewer than eight.
  return bits < 8 && value === 2 ** bits - 1 ? text : undefined;
}
