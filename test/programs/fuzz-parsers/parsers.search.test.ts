// Runs each search of `npm run fuzz:parsers` briefly.

import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { PARSERS, search } from "./search.js";

const root = fileURLToPath(new URL("../../..", import.meta.url));

test.each(Object.keys(PARSERS))("the parser %s keeps its rules with seed 1", async (parser) => {
  const report = await search({ root, parser, seed: 1, isOver: (executions) => executions === 5_000 });
  expect(report.problem).toBeUndefined();
  // Guards against inputs that are all refused at their first byte.
  expect(report.missed.length).toBeLessThan(report.probes / 4);
});
