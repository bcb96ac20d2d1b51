// The native CRC-32 matches the table-based one, including for empty chunks.

import { expect, test } from "vitest";
import { crc32 } from "../../../src/util/checksum.js";
import { crc32ByTable } from "../../../src/util/crc32.js";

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
