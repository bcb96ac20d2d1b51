// The hash of state digests detects small differences, wherever the bytes lie in memory.

import { expect, test } from "vitest";
import { hash32 } from "../../src/util/hash32.js";

test.each([7, 64, 131])("every flipped bit and every cut of %i bytes gives another hash", (length) => {
  const zeros = new Uint8Array(length);
  const flipped = Array.from({ length: 8 * length }, (_, bit) => zeros.with(bit >> 3, 1 << (bit & 7)));
  const variants = [zeros, ...flipped, ...Array.from({ length }, (_, end) => zeros.subarray(0, end))];
  expect(new Set(variants.map((bytes) => hash32(bytes))).size).toBe(variants.length);
  expect(new Set(variants.map((bytes) => hash32(String.fromCharCode(...bytes)))).size).toBe(variants.length);
});

test("an unaligned view has the hash of its copy", () => {
  const view = Uint8Array.from({ length: 200 }, (_, at) => at).subarray(3, 150);
  expect(hash32(view)).toBe(hash32(view.slice()));
});
