// Runs the text cases beside this file. They show the membership after each command, and since when each member has been tracked.

import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { describeFailure, runPath } from "../../../support/datadriven.js";
import { newHandler } from "../datadriven-main.js";

test.for(["simple.txt", "joint.txt"])("every case in %s produces its expected output", (name) => {
  const report = runPath(fileURLToPath(new URL(name, import.meta.url)), newHandler);
  expect(report.failures.map(describeFailure).join("\n")).toBe("");
  expect(report.cases).toBeGreaterThan(10);
});
