// Reads header blocks, RFC 7541: fields are numbers in a table, or are spelt out and may be added to it.

import { constants } from "node:http2";
import { decodeHuffman } from "./huffman.js";
import { ConnectionError } from "./protocol.js";
import { type Field, STATIC_TABLE } from "./static-table.js";

const MAX_TABLE_BYTES = 4_096;
/** What a field counts beside its letters. */
const FIELD_BYTES = 32;
const MAX_NUMBER = 0x0fff_ffff;
const NO_BYTES = Buffer.alloc(0);

export class HeaderDecoder {
  /** The oldest first. */
  readonly #table: Field[] = [];
  #tableBytes = 0;
  #maxTableBytes = MAX_TABLE_BYTES;
  /** Of the block that is read now. */
  #block: Buffer = NO_BYTES;
  #at = 0;

  /** Another number whenever the same bytes may mean something else. */
  tableVersion = 0;

  constructor(private readonly maxListBytes: number) {}

  /**
   * The fields in their order; undefined if they are longer than the limit, as they may be without many bytes on the wire.
   * @throws ConnectionError: nothing that comes later can be read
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
    // It is a part of what was read of the socket, and the next one may take its time.
    this.#block = NO_BYTES;
    return listBytes <= this.maxListBytes ? fields : undefined;
  }

  /** Undefined: not a field, but an instruction. */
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
