// The native CRC-32 matches the table-based one, including for empty chunks.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { rowChecksum } from "../../src/raft/storage/state/row-checksum.js";
import { crc32, reseedCrc32 } from "../../src/util/checksum.js";
import { crc32ByTable } from "../../src/util/crc32.js";
import { propertyRuns } from "../support/property.js";

test("an empty chunk leaves the checksum unchanged, however it was created", () => {
  const before = crc32(Buffer.from("a body"));
  expect(before).toBe(crc32ByTable(Buffer.from("a body")));
  const empty = [new Uint8Array(0), new Uint8Array(new ArrayBuffer(0)), new TextEncoder().encode("")];
  expect(empty.map((chunk) => crc32(chunk, before))).toEqual([before, before, before]);
});

test("both implementations compute the standard CRC-32, whole or incrementally", () => {
  const data = Buffer.from("123456789");
  for (const compute of [crc32, crc32ByTable]) {
    expect([compute(data), compute(data.subarray(4), compute(data.subarray(0, 4)))]).toEqual([
      0xcbf43926, 0xcbf43926,
    ]);
  }
});

test("a row of any length has the standard CRC-32 of its key and body", async () => {
  const bytes = (maxLength: number) => fc.uint8Array({ maxLength }).map((array) => Buffer.from(array));
  await fc.assert(
    fc.property(bytes(30), bytes(400), bytes(5), (key, body, rest) => {
      const expected = crc32(Buffer.concat([key, body]));
      expect(rowChecksum(key, body)).toBe(expected);
      expect(rowChecksum(key.toString("latin1"), Buffer.concat([body, rest]), body.length)).toBe(expected);
    }),
    propertyRuns(300),
  );
});

test("a checksum that is moved to another seed equals the one that is computed from it", async () => {
  const seed = fc.nat(2 ** 32 - 1);
  const length = fc.oneof(fc.nat(40), fc.nat(200_000));
  await fc.assert(
    fc.property(length, fc.string({ minLength: 1 }), seed, seed, (bytes, pattern, one, other) => {
      const data = Buffer.alloc(bytes, pattern);
      expect(reseedCrc32(crc32(data, one), bytes, one, other)).toBe(crc32(data, other));
    }),
    propertyRuns(200),
  );
});
