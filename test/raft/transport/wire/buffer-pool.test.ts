// A reused envelope buffer is always large enough, and is never handed out while in use.

import fc from "fast-check";
import { expect, test } from "vitest";
import { BufferPool } from "../../../../src/raft/transport/wire/buffer-pool.js";
import { propertyRuns } from "../../../support/property.js";

test("never hands out a buffer that is still in use", () => {
  const bytes = fc.constantFrom(0, 10, 8_191, 8_192, 65_535, 65_536, 65_537, 150_000);
  const step = fc.record({ bytes, releases: fc.option(fc.nat(), { nil: undefined }) });
  const property = fc.property(fc.array(step, { maxLength: 30, size: "max" }), (steps) => {
    const pool = new BufferPool();
    const taken: Buffer[] = [];
    for (const { bytes, releases } of steps) {
      const memory = pool.take(bytes);
      expect(memory.length).toBeGreaterThanOrEqual(bytes);
      expect(taken.includes(memory), "memory in use is not handed out").toBe(false);
      taken.push(memory);
      if (releases === undefined) continue;
      for (const released of taken.splice(releases % taken.length, 1)) pool.release(released);
    }
  });
  fc.assert(property, propertyRuns(20));
});

test("reuses the buffers of several envelopes that were in flight together", () => {
  const pool = new BufferPool();
  const taken = [70_000, 100_000, 130_000].map((bytes) => pool.take(bytes));
  for (const memory of taken) pool.release(memory);
  const reused = [120_000, 66_000, 90_000].map((bytes) => pool.take(bytes));
  expect(reused.map((memory) => taken.includes(memory))).toEqual([true, true, true]);
});

test("leaves a large buffer to the next large envelope", () => {
  const pool = new BufferPool();
  const large = pool.take(1_000_000);
  pool.release(large);
  for (const bytes of [10, 10_000]) expect(pool.take(bytes) === large).toBe(false);
  expect(pool.take(900_000) === large).toBe(true);
});

test("keeps only the latest of several very large buffers", () => {
  const pool = new BufferPool();
  const taken = [pool.take(4_000_000), pool.take(4_000_000)];
  for (const memory of taken) pool.release(memory);
  expect(taken.map(() => taken.indexOf(pool.take(4_000_000)))).toEqual([1, -1]);
});
