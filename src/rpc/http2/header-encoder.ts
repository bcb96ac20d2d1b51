// Encodes HPACK header blocks (RFC 7541) without a dynamic table or Huffman coding. Responses have few headers, and a block that
// depends on no state can be cached.

import { isPlainField } from "./request-headers.js";
import { STATIC_NAMES, STATIC_TABLE } from "./static-table.js";

/** Values are Latin-1, as in `Headers`. */
export type HeaderFields = Iterable<readonly [name: string, value: string]>;

const STATUS = ":status";

/** Encodes the headers of a response. @throws TypeError for a field that HTTP/2 cannot carry */
export function encodeHeaders(status: number, fields: HeaderFields): Buffer {
  const known = STATIC_TABLE.findIndex(([name, value]) => name === STATUS && value === String(status));
  const first = known === -1 ? literal(STATUS, String(status)) : [Buffer.from([0x80 | known])];
  return Buffer.concat([...first, encodeTrailers(fields)]);
}

/** Encodes the trailers of a response. @throws TypeError for a field that HTTP/2 cannot carry */
export function encodeTrailers(fields: HeaderFields): Buffer {
  const pieces: Buffer[] = [];
  for (const [name, value] of fields) {
    const lowerCase = name.toLowerCase();
    if (!isPlainField(lowerCase, value))
      throw new TypeError(`HTTP/2 cannot carry the header ${name}: ${value}`);
    pieces.push(...literal(lowerCase, value));
  }
  return Buffer.concat(pieces);
}

function literal(name: string, value: string): Buffer[] {
  const known = STATIC_NAMES.get(name);
  const start = known === undefined ? [number(0, 4), ...text(name)] : [number(known, 4)];
  return [...start, ...text(value)];
}

function text(value: string): Buffer[] {
  const bytes = Buffer.from(value, "latin1");
  return [number(bytes.length, 7), bytes];
}

function number(value: number, prefixBits: number): Buffer {
  const limit = 2 ** prefixBits - 1;
  if (value < limit) return Buffer.from([value]);
  const bytes = [limit];
  let rest = value - limit;
  for (; rest >= 0x80; rest = Math.floor(rest / 0x80)) bytes.push((rest % 0x80) | 0x80);
  return Buffer.from([...bytes, rest]);
}
