// A state machine declares whether its method `evaluate` is the hook.

import { expect, test } from "vitest";
import { testCluster } from "../../../../src/testing.js";
import { TextStateMachine } from "../../../support/text-state-machine.js";
import { RecordingLogger } from "../../transport/support/doubles.js";

test.each([
  [true, "replaced", 0],
  [false, "proposed", 0],
  [undefined, "replaced", 1],
])(
  "with usesEvaluateHook %s, the log has the %s command, and the start warns %i times",
  async (usesEvaluateHook, text, warnings) => {
    const logger = new RecordingLogger();
    const machine = () =>
      Object.assign(new TextStateMachine(), { usesEvaluateHook, evaluate: () => Buffer.from("replaced") });
    await using cluster = await testCluster({ machine, size: 1, logger });
    expect(String(await cluster.node(1).propose("proposed"))).toBe(text);
    expect(logger.lines.filter(({ message }) => message.includes("usesEvaluateHook"))).toHaveLength(warnings);
  },
);
