// Calls the handler of a database's command, and turns what it returns into an outcome.

import { types } from "node:util";
import { encodeValue } from "../../protocol/values/plain-data.js";
import { MAX_RESULT_LENGTH } from "../budget.js";
import type { CommandContext } from "../definition.js";
import { Rejection } from "../errors.js";
import { DATABASE_VERSION } from "../formats.js";
import { Outcome } from "../ledger/entry-format.js";
import { encodeRejection } from "../ledger/rejection-outcome.js";

/** Returns the outcome of a result or a rejection. @throws what the handler throws, or a TypeError that names its mistake */
export function runHandler(
  handler: (context: CommandContext) => unknown,
  { now, index }: Pick<CommandContext, "now" | "index">,
): string {
  let created: Rejection | undefined;
  const reject = <Code extends string, Details>(
    code: Code,
    message: string = code,
    details?: Details,
  ): Rejection<Code, Details> => {
    const rejection = new Rejection(code, message, details as Details);
    created = rejection;
    return rejection;
  };
  let result: unknown;
  try {
    result = handler({ now, index, version: DATABASE_VERSION, reject });
  } catch (thrown) {
    if (!(thrown instanceof Rejection)) throw thrown;
    result = thrown;
  }
  if (result instanceof Rejection) return Outcome.rejected + encodeRejection(result, encodeResult);
  requireNoPromise(result);
  if (created !== undefined)
    throw new TypeError(`the handler called reject("${created.code}"), but neither returned nor threw it`);
  return Outcome.applied + encodeResult(result);
}

export function requireNoPromise(result: unknown): void {
  if (!types.isPromise(result)) return;
  // Its next use of a table throws, and an unhandled rejection would end the process.
  result.catch(() => {});
  throw new TypeError(
    "apply returned a promise: do asynchronous work first, and pass its result to a command",
  );
}

function encodeResult(result: unknown): string {
  return encodeValue(result, { maxLength: MAX_RESULT_LENGTH, acceptsDefaults: true });
}
