// Errors of typed commands and of the change feed. Failures of the cluster itself are RaftNodeErrors.

import type { LogIndex } from "../raft/core/types.js";
import { adviceOf, remedy } from "../raft/remedies/remedy.js";
import { RaftNodeError } from "../raft/runtime/errors.js";

/** The value that `context.reject` creates. It is not an Error, because every node would pay for a stack trace. */
export class Rejection<Code extends string = string, Details = unknown> {
  /** Makes the type nominal, so that a result with the same fields is not inferred as a rejection. */
  declare private readonly brand: never;

  constructor(
    readonly code: Code,
    readonly message: string,
    readonly details: Details,
  ) {}
}

/** A handler threw an exception, and the state is unchanged. This is a bug in the handler; the nodes log its stack trace. */
export class CommandFailed extends Error {
  override readonly name = "CommandFailed";

  constructor(
    /** The name of the command. */
    readonly command: string,
    problem: string,
  ) {
    super(`command ${command} failed and was rolled back: ${problem}`);
  }
}

/** A migration or the build of an index has not finished. The call that needs it is tried again until its deadline. */
export class NotYetReadable extends RaftNodeError {
  constructor(problem: string) {
    super("readDropped", problem, { outcome: "notApplied" });
  }
}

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
    /** Whether an earlier version of the library may have run the command. Those record neither its success nor its failure. */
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

/** The change feed cannot continue, because this node no longer has the changes that come next. */
export class ChangesCompacted extends Error {
  override readonly name = "ChangesCompacted";

  constructor(
    /** The index after which changes were requested. */
    readonly after: LogIndex,
    /** The lowest value of `after` from which this node can resume. */
    readonly compactedIndex: LogIndex,
    problem = `this node retains only the changes after index ${compactedIndex}`,
  ) {
    super(
      `cannot resume after index ${after}: ${problem}. Read the state again, and resume from its appliedIndex`,
    );
  }
}
