// The error by which both a replica and a remote client report a rejected command or query.

/**
 * A handler or a query rejected the call, and the state is unchanged. `replica.commands.NAME.isRejection(error)` narrows its type, as
 * does `replica.queries.NAME.isRejection(error)`.
 */
export class CommandRejected<Code extends string = string, Details = unknown> extends Error {
  override readonly name = "CommandRejected";

  constructor(
    /** The name of the command or query. */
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

/** A rejection as it is stored and sent. */
export type RejectionParts = [code: string, message: string, details: unknown];

/** Adds the method `isRejection` to the function that calls a command or a query. */
export function withIsRejection<Call extends object>(name: string, call: Call): Call {
  return Object.assign(call, {
    isRejection: (error: unknown) => error instanceof CommandRejected && error.command === name,
  });
}
