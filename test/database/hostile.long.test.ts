import { execFile } from "node:child_process";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { propertyRuns } from "../support/property.js";
import { smallHeap } from "../support/small-heap.js";

const CHILD = fileURLToPath(new URL("hostile-child.mjs", import.meta.url));
const ATTACKS = ["write", "rewrite", "read", "spin", "swallow", "gaps", "result", "recurse", "raise"];
const ENDLESS = 2 ** 32 - 1;

test("hostile commands are rolled back without exhausting a heap of 400 MiB", async () => {
  const runs = propertyRuns(8);
  const shape = fc.nat(3);
  const random = await fc.sample(
    fc.tuple(fc.constantFrom(...ATTACKS), fc.constantFrom(1, 20, 2_000), shape),
    runs,
  );
  const endless = ATTACKS.map((attack) => [attack, ENDLESS, { write: 1, raise: 3 }[attack] ?? 0]);
  const attacks = JSON.stringify([...endless, ...random]);
  const { stdout } = await promisify(execFile)(process.execPath, [...smallHeap(400), CHILD, attacks]);

  const machines: { isDatabase: boolean; attacks: string[]; probe: string }[] = JSON.parse(stdout);
  expect(machines).toHaveLength(3);
  for (const { isDatabase, attacks: outcomes, probe } of machines) {
    // Only the leader runs the handler of a database, so a stack overflow is a failure like any other.
    const recurse = isDatabase ? /^FMaximum call stack/ : /exceeded a limit/;
    expect(outcomes.slice(0, ATTACKS.length), `seed ${runs.seed}`).toEqual(
      ATTACKS.map((attack) => expect.stringMatching({ swallow: /^[RF]/, recurse }[attack] ?? /^F/)),
    );
    expect(probe).toBe('A[{"$":"undefined"},{"$":"undefined"},"alive"]');
  }
});
