// Decides whether a state machine's `evaluate` is the hook. A machine may have a method of that name for a purpose of its own.

import type { Logger, StateMachine } from "./ports.js";

export function evaluateHookOf(machine: StateMachine): StateMachine["evaluate"] {
  return machine.usesEvaluateHook === false ? undefined : machine.evaluate?.bind(machine);
}

export function warnOfUndeclaredHook(machine: StateMachine, logger: Logger): void {
  if (machine.evaluate === undefined || machine.usesEvaluateHook !== undefined) return;
  logger.warn(
    { needsAction: true },
    "the state machine has a method evaluate, whose result replaces each command in the log: " +
      "set its usesEvaluateHook to true if that is intended, and to false otherwise",
  );
}
