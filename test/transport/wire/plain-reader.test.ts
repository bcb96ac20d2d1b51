// The hand-written protobuf reader handles plain encodings, and stops permanently at anything else.

import { expect, test } from "vitest";
import { ARENA_CHUNK_BYTES } from "../../../src/core/messages.js";
import { PlainReader } from "../../../src/transport/wire/plain-reader.js";

const NOT_PLAIN = "not plain";

const READS = {
  varint: (reader: PlainReader) => reader.varint(),
  enumeration: (reader: PlainReader) => reader.enumeration(),
  bytes: (reader: PlainReader) => [...reader.bytes(reader.end())],
  view: (reader: PlainReader) => [...reader.view(reader.end())],
  fields: (reader: PlainReader) => {
    const values: number[] = [];
    reader.fields(reader.end(), () => values.push(reader.varint()));
    return values;
  },
};

test.each<[keyof typeof READS, string, unknown]>([
  ["varint", "7f", 127],
  ["varint", "8001", 128],
  ["varint", "808001", 16_384],
  ["varint", "ffffffffffffff0f", Number.MAX_SAFE_INTEGER],
  ["varint", "8080808080808010", NOT_PLAIN],
  ["varint", "80", NOT_PLAIN],
  ["varint", "", NOT_PLAIN],
  ["enumeration", "ffffffff07", 2 ** 31 - 1],
  ["enumeration", "8080808008", NOT_PLAIN],
  ["bytes", "020708", [7, 8]],
  ["bytes", "030708", NOT_PLAIN],
  ["view", "00", []],
  ["view", "020708", [7, 8]],
  ["view", "030708", NOT_PLAIN],
  ["fields", "0408071008", [7, 8]],
  // These fields are duplicated, out of order, numbered 0, and overlong.
  ["fields", "0408070808", NOT_PLAIN],
  ["fields", "0410080807", NOT_PLAIN],
  ["fields", "020007", NOT_PLAIN],
  ["fields", "02088001", NOT_PLAIN],
])("%s of %s is %j", (read, hex, expected) => {
  // The input is a view into a larger buffer, as on a socket.
  const bytes = Buffer.from(`01${hex}01`, "hex").subarray(1, -1);
  const reader = new PlainReader(bytes);
  const value = READS[read](reader);
  expect(reader.isPlain ? value : NOT_PLAIN).toEqual(expected);
  expect(reader.position).toBe(reader.isPlain ? bytes.length : Number.POSITIVE_INFINITY);
});

test("bytes() returns a copy, and view() does not", () => {
  const bytes = Buffer.from([1, 7, 1, 7]);
  const reader = new PlainReader(bytes);
  const [copy, view] = [reader.bytes(reader.end()), reader.view(reader.end())];
  bytes.fill(0);
  expect([...copy, ...view]).toEqual([7, 0]);
});

test("small kept parts share a copy of at most one chunk", () => {
  const PART_BYTES = ARENA_CHUNK_BYTES / 4;
  const reader = new PlainReader(new Uint8Array(7 * PART_BYTES));
  const copies = new Set<ArrayBufferLike>();
  for (let end = PART_BYTES; end <= 7 * PART_BYTES; end += PART_BYTES) {
    reader.keep(end);
    copies.add(reader.bytes(end).buffer);
  }
  expect([...copies].map(({ byteLength }) => byteLength)).toEqual([4 * PART_BYTES, 3 * PART_BYTES]);
});
