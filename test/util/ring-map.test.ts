// RingMap is meant for increasing keys, but must match Map for any operations, however far apart the keys are.

import fc from "fast-check";
import { expect, it } from "vitest";
import { RingMap } from "../../src/util/ring-map.js";
import { propertyRuns } from "../support/property.js";

it("behaves like a Map", () => {
  const step = fc.record({ key: fc.nat(80), what: fc.constantFrom("set", "set", "delete", "clear") });
  fc.assert(
    fc.property(fc.array(step, { maxLength: 60 }), fc.constantFrom(8, 50, 256), (steps, mostSlots) => {
      const ours = new RingMap<string>(mostSlots);
      const theirs = new Map<number, string>();
      for (const [at, { key, what }] of steps.entries()) {
        if (what === "set") {
          ours.set(key, `${at}`);
          theirs.set(key, `${at}`);
        } else if (what === "delete") {
          expect(ours.delete(key)).toBe(theirs.delete(key));
        } else if (at % 10 === 0) {
          ours.clear();
          theirs.clear();
        }
        expect(ours.size).toBe(theirs.size);
        expect(ours.get(key)).toBe(theirs.get(key));
      }
      expect(ours.values().sort()).toEqual([...theirs.values()].sort());
    }),
    propertyRuns(200),
  );
});
