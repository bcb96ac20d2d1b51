// The estimate of a request's memory is never too low, and does not refuse a valid request of an ordinary shape.

import { fromBinary, fromJson, toBinary } from "@bufbuild/protobuf";
import { ValueSchema } from "@bufbuild/protobuf/wkt";
import { expect, test } from "vitest";
import { decodedBinaryBytes } from "../../../src/rpc/protocols/decoded-size.js";
import { delimited, Field, group, leastBytesOf, NodeSchema } from "../support/every-field.js";

const TEXT = "x".repeat(1_000);
const estimateOf = (bytes: Uint8Array): number => decodedBinaryBytes(NodeSchema, bytes, Infinity);
const times = (count: number, field: (nth: number) => Uint8Array): Buffer =>
  Buffer.concat(Array.from({ length: count }, (_, nth) => field(nth)));

test.each<[string, (nth: number) => Uint8Array]>([
  ["a list of messages", () => delimited(Field.children, delimited(Field.text, TEXT))],
  [
    "a map of messages",
    (nth) => delimited(Field.nodeMap, delimited(1, `k${nth}`), delimited(2, delimited(Field.text, TEXT))),
  ],
  ["a map of strings", (nth) => delimited(Field.textMap, delimited(1, `k${nth}`), delimited(2, TEXT))],
  [
    "a Struct",
    (nth) => delimited(Field.value, toBinary(ValueSchema, fromJson(ValueSchema, { [nth]: TEXT }))),
  ],
  ["a packed list of doubles", () => delimited(Field.doubles, Buffer.alloc(1_000))],
  ["groups", () => group(Field.groups, delimited(Field.text, TEXT))],
  ["unknown groups", () => group(99, delimited(1, TEXT))],
])("%s is charged a small multiple of its size", (_, field) => {
  const bytes = times(20, field);
  expect(estimateOf(bytes)).toBeGreaterThanOrEqual(leastBytesOf(fromBinary(NodeSchema, bytes)));
  expect(estimateOf(bytes)).toBeLessThan(6 * bytes.length);
});

/** Sixty empty messages, which a scan that has lost its place takes for the content of `data`. */
const HIDDEN = delimited(
  Field.data,
  times(60, () => delimited(Field.children)),
);
const tagOf = (number: number): number => 8 * number + 2;

test.each<[string, Uint8Array]>([
  ["map entries without a value", times(100, (nth) => delimited(Field.nodeMap, delimited(1, `${nth}`)))],
  [
    "a map entry that repeats its value",
    delimited(
      Field.nodeMap,
      times(100, () => delimited(2, delimited(Field.children))),
    ),
  ],
  ["numbers that a closed enum lacks", times(100, () => Uint8Array.of(8 * Field.color, 7))],
  [
    "a key that runs past its entry",
    Buffer.concat([delimited(Field.textMap, Uint8Array.of(tagOf(1), 2)), HIDDEN]),
  ],
  ["a float that runs past its list", Buffer.concat([delimited(Field.floats, Buffer.alloc(2)), HIDDEN])],
])("the estimate covers %s", (_, bytes) => {
  expect(estimateOf(bytes)).toBeGreaterThanOrEqual(leastBytesOf(fromBinary(NodeSchema, bytes)));
});
