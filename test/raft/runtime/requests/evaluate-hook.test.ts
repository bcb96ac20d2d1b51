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

test("without usesEvaluateHook, the node does not start", async () => {
  await expect(clusterWith(undefined)).rejects.toThrow("set its usesEvaluateHook");
});
