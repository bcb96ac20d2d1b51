// The rule that `simulate` and `replay` check: two releases apply every command alike until a new version is enabled.

import { TypedStateMachine } from "../../database/typed-state-machine.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";

export const RELEASES_DIFFER =
  "the new release applies a command differently, although no new version is enabled";
export const VERSION_HINT =
  "Raise the machine's `version`, and keep the old behaviour until `context.version` has reached it.";

/** Whether the previous release could still be a member. */
export function canFollow(previous: StateMachine, next: StateMachine): boolean {
  return (next.commandFormats?.allowed ?? 1) <= (previous.commandFormats?.newest ?? 1);
}

/** Until the first command, each release may have its own initial state. */
export function isBlank(machine: StateMachine): boolean {
  return machine instanceof TypedStateMachine && machine.ledger.isBlank;
}

/** Whether the next release is a database without `previous`, and the state of the previous release is not a database yet. */
export function precedesMoveIn(previous: StateMachine, next: StateMachine): boolean {
  if (!(previous instanceof TypedStateMachine && next instanceof TypedStateMachine)) return false;
  return next.machine.isOnlyDatabase && previous.database?.needsMoveIn === true;
}

/** Whether the previous release has tables in which the new one cannot see a difference. */
export function dropsTables(previous: StateMachine, next: StateMachine): boolean {
  const tablesOf = (machine: StateMachine): readonly string[] =>
    machine instanceof TypedStateMachine ? (machine.definition.storage.tables ?? []) : [];
  return tablesOf(previous).some((name) => !tablesOf(next).includes(name));
}
