// Compares a log's terms with a plain list under truncation and compaction, including replacement by entries of a lower term.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { TermRuns } from "../../../../src/raft/storage/log/term-runs.js";
import { propertyRuns } from "../../../support/property.js";

const steps = fc.array(fc.tuple(fc.constantFrom("append", "append", "truncate", "compact"), fc.nat(20)), {
  maxLength: 30,
});

test("every term, including the last, matches a plain list", async () => {
  const property = fc.property(steps, (generated) => {
    const runs = new TermRuns();
    const terms: bigint[] = [];
    let first = 0;
    for (const [step, number] of generated) {
      // This is the index of an existing entry, or the one after the last.
      const index = first + (number % (terms.length - first + 1));
      if (step === "append") {
        const term = (terms.at(-1) ?? 1n) + BigInt(number % 3);
        runs.append(BigInt(terms.push(term) - 1), term);
      } else if (step === "truncate") {
        runs.truncateFrom(BigInt(index));
        terms.length = index;
      } else {
        runs.dropBefore(BigInt(index));
        first = index;
      }
      const kept = terms.slice(first);
      expect(kept.map((_, at) => runs.at(BigInt(first + at)))).toEqual(kept);
      if (kept.length > 0) expect(runs.last).toBe(kept.at(-1));
    }
  });
  await fc.assert(property, propertyRuns(300));
});
