// Runs one round of malformed input against every listener, service and file of two real nodes. Both must survive with bounded
// growth, and unauthorized callers must change nothing. `npm run fuzz` runs for any duration and seed.

import { expect, test } from "vitest";
import { fuzz } from "../programs/fuzz/run.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { MAIN } from "./support.js";

test("nodes survive malformed input, and unauthorized callers change nothing", async () => {
  const { problem, suspects, inputs, accepted } = await fuzz({
    seed: 1,
    seconds: 1,
    main: MAIN,
    dir: temporaryFolder(),
    log: () => undefined,
  });
  expect(problem, suspects.join("\n")).toBe(undefined);
  expect(Object.values(inputs).every((count) => count > 0)).toBe(true);
  // Guards against all input being rejected before it reaches a service.
  expect(accepted["client calls"]).toBeGreaterThan(0);
  expect(accepted["calls of faulty members"]).toBeGreaterThan(0);
  expect([accepted["unauthenticated calls"], accepted["calls of invalid peers"]]).toEqual([0, 0]);
});
