// The error by which both a replica and a remote client report a rejected command.

/** A handler rejected the command, and the state is unchanged. `replica.commands.NAME.isRejection(error)` narrows its type. */
export class CommandRejected<Code extends string = string, Details = unknown> extends Error {
  override readonly name = "CommandRejected";

  constructor(
    /** The name of the command. */
    readonly command: string,
    /** The code that the handler passed to `reject`. */
    readonly code: Code,
    message: string,
    /** The details that the handler passed to `reject`. */
    readonly details: Details,
  ) {
    super(message);
  }
}
