// The index from the hash of a key to its receipt: what it finds, and the memory that it takes.

import { expect, test } from "vitest";
import { KeyIndex } from "../../../../src/raft/runtime/receipts/key-index.js";

const hashOf = (index: number): number => Math.imul(index, 0x9e3779b1) >>> 0;

test("finds every key while it grows into shards, and shrinks again as they expire", () => {
  const keys = new KeyIndex();
  const isFound = (index: number): boolean => keys.candidates(hashOf(index)).includes(index);
  const count = 200_000;
  for (let index = 1; index <= count; index += 1) keys.add(hashOf(index), index, 0);
  expect(keys.isTooLargeFor(count)).toBe(false);
  for (const left of [count, 100_000, 1_000, 1, 0]) {
    const expired = count - left;
    while (keys.isTooLargeFor(left)) keys.shrink(left, expired);
    let found = 0;
    for (let index = 1; index <= count; index += 1) if (isFound(index)) found += 1;
    expect(found).toBeLessThanOrEqual(2 * left);
    let missing = 0;
    for (let index = expired + 1; index <= count; index += 1) if (!isFound(index)) missing += 1;
    expect(missing).toBe(0);
  }
});
