// Says in the log at which command a state machine has thrown.

import type { LogIndex } from "../../core/types.js";
import type { Command, StateMachine } from "../ports/state-machine.js";

/** The fields of the log line. */
export interface FailedCommands {
  readonly index: LogIndex;
  /** Set if the machine was given several commands, and has not shown at which one from `index` to this it has thrown. */
  readonly lastIndex?: LogIndex;
  /** The results of `commandName`. */
  readonly command?: string;
}

const MAX_NAMES = 8;

/** @param error is taken at its word if it has the `index` of one of the commands */
export function failedCommands(
  stateMachine: StateMachine,
  commands: readonly Command[],
  error: unknown,
): FailedCommands | undefined {
  const named = commands.filter(({ index }) => index === Object(error).index);
  const suspects = named.length > 0 ? named : commands;
  const [first, last] = [suspects.at(0), suspects.at(-1)];
  if (first === undefined || last === undefined) return undefined;
  const names = [...new Set(suspects.flatMap(({ data }) => nameOf(stateMachine, data) ?? []))];
  const shown = names.length > MAX_NAMES ? [...names.slice(0, MAX_NAMES), "…"] : names;
  return {
    index: first.index,
    ...(last !== first && { lastIndex: last.index }),
    ...(shown.length > 0 && { command: shown.join(", ") }),
  };
}

function nameOf(stateMachine: StateMachine, data: Uint8Array): string | undefined {
  try {
    return stateMachine.commandName?.(data);
  } catch {
    // It may decode the command that `apply` could not.
    return undefined;
  }
}
