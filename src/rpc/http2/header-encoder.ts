// Encodes HPACK header blocks (RFC 7541) without a dynamic table or Huffman coding. Responses have few headers, and a block that
// depends on no state can be cached.

import { isPlainField } from "./request-headers.js";
import { STATIC_NAMES, STATIC_TABLE } from "./static-table.js";

/** Values are Latin-1, as in `Headers`. */
export type HeaderFields = Iterable<readonly [name: string, value: string]>;

const STATUS = ":status";

/** Encodes the headers of a response. @throws TypeError for a field that HTTP/2 cannot carry */
export function encodeHeaders(status: number, fields: HeaderFields): Buffer {
  const digits = String(status);
  const known = STATIC_TABLE.findIndex(([name, value]) => name === STATUS && value === digits);
  const first = known === -1 ? literal(STATUS, digits) : String.fromCharCode(0x80 | known);
  return Buffer.from(first + literals(fields), "latin1");
}

/** Encodes the trailers of a response. @throws TypeError for a field that HTTP/2 cannot carry */
export function encodeTrailers(fields: HeaderFields): Buffer {
  return Buffer.from(literals(fields), "latin1");
}

// These functions return bytes as Latin-1 strings, which are much cheaper to join than small buffers.

function literals(fields: HeaderFields): string {
  let block = "";
  for (const [name, value] of fields) {
    const lowerCase = name.toLowerCase();
    if (!isPlainField(lowerCase, value))
      throw new TypeError(`HTTP/2 cannot carry the header ${name}: ${value}`);
    block += literal(lowerCase, value);
  }
  return block;
}

function literal(name: string, value: string): string {
  const known = STATIC_NAMES.get(name);
  return (known === undefined ? integer(0, 4) + text(name) : integer(known, 4)) + text(value);
}

function text(value: string): string {
  return integer(value.length, 7) + value;
}

function integer(value: number, prefixBits: number): string {
  const limit = 2 ** prefixBits - 1;
  if (value < limit) return String.fromCharCode(value);
  const bytes = [limit];
  let rest = value - limit;
  for (; rest >= 0x80; rest = Math.floor(rest / 0x80)) bytes.push((rest % 0x80) | 0x80);
  return String.fromCharCode(...bytes, rest);
}
