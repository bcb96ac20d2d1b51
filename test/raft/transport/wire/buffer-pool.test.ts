// A reused envelope buffer is always large enough, and is never handed out while in use.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { BufferPool } from "../../../../src/raft/transport/peers/deliveries.js";
import { propertyRuns } from "../../../support/property.js";

test("never hands out a buffer that is still in use", async () => {
  const bytes = fc.constantFrom(0, 10, 65_535, 65_536, 65_537, 150_000);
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
  await fc.assert(property, propertyRuns(20));
  const pool = new BufferPool();
  const first = pool.take(100_000);
  pool.release(first);
  expect(pool.take(90_000)).toBe(first);
});

test("keeps a buffer only for the next large envelope, which may be slightly larger", () => {
  const pool = new BufferPool();
  const [large, small] = [pool.take(100_000), pool.take(10)];
  for (const memory of [large, small]) pool.release(memory);
  expect(pool.take(128 * 1024) === large, "a small buffer does not replace it").toBe(true);
  pool.release(large);
  expect(pool.take(10)).toHaveLength(10);
  expect(pool.take(100_000) === large, "the buffer is released once envelopes are small").toBe(false);
});
