// The signatures of commands and queries, which are the same on a replica and on a remote client.

import type { Rejection } from "../../../protocol/command-errors.js";
import type { CommandRejected } from "../../../protocol/command-rejected.js";
import type { CommandOptions } from "../../../protocol/keys/command-options.js";
import type { Mistake } from "../../../protocol/mistake.js";
import type { StateReadOptions } from "../../../raft/routing/local-client.js";
import type { CommandTypes, Copied } from "./machine-types.js";

export type Arguments<Input, Options> = undefined extends Input
  ? [input?: Input, options?: Options]
  : [input: Input, options?: Options];

type ErrorOf<R> = R extends Rejection<infer Code, infer Details> ? CommandRejected<Code, Details> : never;

/** A member of `replica.commands`. */
export interface CommandFunction<Types extends CommandTypes> {
  /**
   * Runs the command exactly once, from any node, and retries it across leader changes until its deadline. Resolves with the
   * handler's result when a majority has stored the command and the leader has applied it.
   * @throws CommandRejected if the handler rejected the command, CommandFailed if it threw. The state is unchanged in both cases.
   * @throws RaftNodeError `invalidArgument` for invalid input. `outcome` says whether the command, or an earlier one with its
   *   `idempotencyKey`, may have taken effect. With a key it is always safe to call again.
   */
  (...args: Arguments<Types["input"], CommandOptions>): Promise<Types["result"]>;
  /** Checks whether an error is a rejection of this command, and narrows its `code` and `details` to those of the handler. */
  isRejection(error: unknown): error is ErrorOf<Types["rejection"]> & Error;
}

/** A member of `replica.queries`. */
export type QueryFunction<Query> = Query extends (state: never, ...input: infer Input) => infer Result
  ? ((...args: Arguments<QueryInput<Input>, StateReadOptions>) => Promise<Copied<Result>>) &
      RejectionCheck<unknown extends Result ? never : ErrorOf<Result>>
  : never;

/** Only the type of a query that can reject has the method, so a plain function can stand in for any other query. */
type RejectionCheck<Rejected> = [Rejected] extends [never]
  ? unknown
  : {
      /** Checks whether an error is a rejection of this query, and narrows its `code` and `details`. */
      isRejection(error: unknown): error is Rejected & Error;
    };

/** A parameter without a type is inferred as `never`. */
export type QueryInput<
  Parameters extends unknown[],
  Advice extends string = "declare the type of the query's argument, as in (state, id: string) => ...",
> = Parameters extends [] ? undefined : [Parameters[0]] extends [never] ? Mistake<Advice> : Parameters[0];
