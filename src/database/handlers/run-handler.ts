// Calls the handler of a command, and turns its result or rejection into an outcome.

import { Rejection } from "../../protocol/command-errors.js";
import type { CommandContext } from "../definition.js";
import { Outcome } from "../ledger/entry-format.js";
import { locate } from "../protocol/values/value-path.js";
import { reject, resultOrRejection } from "./reject.js";

/** What an engine decides about the end of a handler. */
export interface HandlerRules {
  encode(result: unknown): string;
  /** @param unused a rejection that the handler has created, but neither returned nor thrown */
  checkResult?(result: unknown, unused: Rejection | undefined): void;
  /** Runs before a rejection is encoded. */
  onRejection?(): void;
}

/** @throws what the handler or the rules throw */
export function runHandler(
  handler: (context: CommandContext) => unknown,
  { now, index, version }: Omit<CommandContext, "reject">,
  rules: HandlerRules,
): string {
  const result = resultOrRejection(() => handler({ now, index, version, reject }), rules.checkResult);
  return result instanceof Rejection ? rejected(result, rules) : Outcome.applied + rules.encode(result);
}

/** @throws what `encode` throws, with a path that names the argument of `reject`, as in `details.cause` */
function rejected({ code, message, details }: Rejection, rules: HandlerRules): string {
  rules.onRejection?.();
  try {
    return Outcome.rejected + rules.encode([code, message, details]);
  } catch (error) {
    throw locate(error, [{ value: { code, message, details } }]);
  }
}
