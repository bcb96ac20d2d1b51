// RingMap is meant for increasing keys, but must match Map for any operations, however far apart the keys are.

import * as fc from "fast-check";
import { expect, it } from "vitest";
import { RingMap } from "../../src/util/ring-map.js";
import { collectGarbage } from "../support/garbage.js";
import { propertyRuns } from "../support/property.js";

it("behaves like a Map", async () => {
  const step = fc.record({ key: fc.nat(80), operation: fc.constantFrom("set", "set", "delete", "clear") });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 60 }), fc.constantFrom(8, 50, 256), (steps, maxSlots) => {
      const ring = new RingMap<string>(maxSlots);
      const model = new Map<number, string>();
      for (const [at, { key, operation }] of steps.entries()) {
        if (operation === "set") {
          ring.set(key, `${at}`);
          model.set(key, `${at}`);
        } else if (operation === "delete") {
          expect(ring.delete(key)).toBe(model.delete(key));
        } else if (at % 10 === 0) {
          ring.clear();
          model.clear();
        }
        expect(ring.size).toBe(model.size);
        expect(ring.get(key)).toBe(model.get(key));
      }
      expect(ring.values().sort()).toEqual([...model.values()].sort());
    }),
    propertyRuns(200),
  );
});

it("gives back the memory of a burst once it is empty", () => {
  const burst = 4_096;
  const rings = Array.from({ length: 200 }, () => new RingMap<boolean>(burst));
  collectGarbage();
  const before = process.memoryUsage().heapUsed;
  for (const ring of rings) {
    for (let key = 0; key < burst; key += 1) ring.set(key, true);
    for (let key = 0; key < burst; key += 1) ring.delete(key);
  }
  collectGarbage();
  expect((process.memoryUsage().heapUsed - before) / rings.length).toBeLessThan(6 * burst);
});
