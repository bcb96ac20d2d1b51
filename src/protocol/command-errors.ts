// The failures of typed commands and of the change feed that both a replica and a remote client report.

import type { LogIndex } from "../raft/core/types.js";

/** The value that `reject` creates. It is not an Error, because every node would pay for a stack trace. */
export class Rejection<Code extends string = string, Details = unknown> {
  /** Makes the type nominal, so that a result with the same fields is not inferred as a rejection. */
  declare private readonly brand: never;

  constructor(
    readonly code: Code,
    readonly message: string,
    readonly details: Details,
  ) {}

  /** @internal Names it in the failure of a state machine that does not support rejections. */
  toString(): string {
    return `reject(${JSON.stringify(this.code)}, ${JSON.stringify(this.message)})`;
  }
}

/** The `ErrorDetail.reason` by which a remote caller learns that a handler or a query has thrown. */
export const HANDLER_FAILED = "handlerFailed";

/** A handler threw an exception, and the state is unchanged. This is a bug in the handler; the nodes log its stack trace. */
export class CommandFailed extends Error {
  override readonly name = "CommandFailed";

  constructor(
    /** The name of the command. */
    readonly command: string,
    problem: string,
  ) {
    super(startOfFailure(command) + problem);
  }
}

/** Returns the `problem` with which the error was created. */
export function problemOf({ command, message }: CommandFailed): string {
  return message.slice(startOfFailure(command).length);
}

function startOfFailure(command: string): string {
  return `command ${command} failed and was rolled back: `;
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
      `cannot resume after index ${after}: ${problem}. Read the state again, and resume from its appliedIndex. With connectDatabase, open a new feed first, and then query the state`,
    );
  }
}

/** The feed of a database cannot deliver a change that a command of its previous machine has made. */
export function predatesDatabase(index: LogIndex): ChangesCompacted {
  const problem = "the next change is from before the state became a database";
  return new ChangesCompacted(index - 1n, index, problem);
}
