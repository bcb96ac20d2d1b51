// Builds the simulator for a test file, in the same way as `npm run simulate`.

import { rmSync } from "node:fs";
import { pathToFileURL } from "node:url";
import { afterAll, beforeAll, expect } from "vitest";
import { bundleSimulator } from "../../../scripts/simulator-bundle.mjs";
import type { main, simulateDatabase, simulateLeases } from "./main.js";
import type { Outcome, simulate } from "./simulation.js";

export interface Simulator {
  readonly simulate: typeof simulate;
  readonly simulateDatabase: typeof simulateDatabase;
  readonly simulateLeases: typeof simulateLeases;
  readonly main: typeof main;
}

/** Call this once per file. Tests get the simulator from the returned function. */
export function builtSimulator(): () => Simulator {
  let bundle = "";
  let simulator: Simulator | undefined;
  beforeAll(async () => {
    bundle = await bundleSimulator({ entry: "main.ts", outfile: `simulator-test-${process.pid}.mjs` });
    simulator = await import(pathToFileURL(bundle).href);
  });
  afterAll(() => rmSync(bundle, { force: true }));
  return () => {
    if (simulator === undefined) throw new Error("the simulator is only available inside a test");
    return simulator;
  };
}

/** Asserts that all invariants hold under this seed's faults, and that the group recovers once they are healed. */
export async function expectInvariantsHold(
  { simulate }: Simulator,
  seed: number,
  theme?: string,
): Promise<Outcome> {
  const outcome = await simulate(seed, 40, theme);
  expect(outcome.violation, story(outcome, theme)).toBeUndefined();
  return outcome;
}

function story({ seed, violation, tail }: Outcome, theme: string | undefined): string {
  const flag = theme === undefined ? "" : ` --theme "${theme}"`;
  return `${violation?.invariant}: ${violation?.what}\n${tail.join("\n")}\nreplay: npm run simulate -- --seed ${seed}${flag}`;
}
