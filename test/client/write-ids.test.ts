// Checks write ids against a simple model. The store may forget a write's result only after the write has finished.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { WriteIds } from "../../src/client/write-ids.js";
import { propertyRuns } from "../support/property.js";

test("a write id carries the oldest write in flight and the newest known revision", async () => {
  const steps = fc.array(
    fc.oneof(fc.constant("begin" as const), fc.nat({ max: 5 }), fc.bigInt({ min: 0n, max: 9n })),
  );
  const run = (script: readonly ("begin" | number | bigint)[]) => {
    const ids = new WriteIds();
    const open: { readonly sequence: bigint; readonly end: () => void }[] = [];
    let [last, known] = [0n, 0n];
    for (const step of script) {
      if (typeof step === "bigint") {
        ids.learnRevision(step);
        if (step > known) known = step;
      } else if (typeof step === "number") {
        for (const { end } of open.splice(step, 1)) end();
      } else {
        const writeId = ids.begin();
        last += 1n;
        open.push({ sequence: last, end: () => ids.end(writeId) });
        const finishedBelow = open[0]?.sequence;
        expect(writeId).toMatchObject({ sequence: last, finishedBelow, knownRevision: known });
      }
      expect(ids.knownRevision).toBe(known);
    }
  };
  await fc.assert(fc.property(steps, run), propertyRuns(200));
});

test("all writes of a client share a client id that is unique to it", () => {
  const [one, other] = [new WriteIds(), new WriteIds()];
  const [first, second, foreign] = [one, one, other].map((ids) => ids.begin().clientId);
  expect(first).toHaveLength(16);
  expect(second).toEqual(first);
  expect(foreign).not.toEqual(first);
});
