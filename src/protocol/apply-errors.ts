// The failures of `apply` that are the fault of this node, and not of the entry.

import type { LogIndex } from "../raft/core/types.js";
import { adviceOf, remedy } from "../raft/remedies/remedy.js";

/** This program cannot apply the log, and the message says which release can. It is not the fault of an entry. */
export class WrongRelease extends Error {}

/**
 * A command has met a limit of this process, such as the size of its call stack. Another replica may have applied it, so the
 * failure is not its outcome. The state is that before the command.
 */
export class RuntimeLimitExceeded extends Error {
  constructor(
    readonly index: LogIndex,
    command: string,
    override readonly cause: Error,
    /** Whether the command is from before format 3, when a node may have run it and recorded neither its success nor its failure. */
    readonly isOfEarlierFormat: boolean,
  ) {
    const advice = isOfEarlierFormat
      ? adviceOf(remedy("entryOfEarlierVersion"))
      : "give it a larger stack or more memory, or correct the handler";
    super(
      `command ${command} at index ${index} has exceeded a limit of this process (${cause.message}): ${advice}`,
    );
  }
}
