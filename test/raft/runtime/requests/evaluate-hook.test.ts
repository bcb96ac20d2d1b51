// A state machine declares whether its method `evaluate` is the hook.

import { expect, test } from "vitest";
import { testCluster } from "../../../../src/testing.js";
import { TextStateMachine } from "../../../support/text-state-machine.js";

function clusterWith(usesEvaluateHook: boolean | undefined) {
  const machine = () =>
    Object.assign(new TextStateMachine(), { usesEvaluateHook, evaluate: () => Buffer.from("replaced") });
  return testCluster({ machine, size: 1 });
}

test.each([
  [true, "replaced"],
  [false, "proposed"],
])("with usesEvaluateHook %s, the log has the %s command", async (usesEvaluateHook, text) => {
  await using cluster = await clusterWith(usesEvaluateHook);
  expect(String(await cluster.node(1).propose("proposed"))).toBe(text);
});

test("evaluate may return the same buffer for each command", async () => {
  const scratch = Buffer.alloc(1);
  const evaluate = (command: Uint8Array) => scratch.fill(command);
  const machine = () => Object.assign(new TextStateMachine(), { usesEvaluateHook: true, evaluate });
  await using cluster = await testCluster({ machine, size: 1 });
  const results = await Promise.all(["a", "b", "c"].map((text) => cluster.node(1).propose(text)));
  expect(results.map(String)).toEqual(["a", "ab", "abc"]);
});

test("without usesEvaluateHook, the node does not start", async () => {
  await expect(clusterWith(undefined)).rejects.toThrow("set its usesEvaluateHook");
});
