// What the handlers of a database may return. Only the leader runs them, so stricter rules cannot make replicas diverge.

import { types } from "node:util";
import { DATABASE_VERSION } from "../../../protocol/machine-version.js";
import type { LogIndex } from "../../../raft/core/types.js";
import type { CommandContext } from "../../definition.js";
import { MAX_RESULT_LENGTH } from "../../handlers/budget.js";
import { type HandlerRules, runHandler } from "../../handlers/run-handler.js";
import { encodeValue } from "../../protocol/values/plain-data.js";

const RULES: HandlerRules = {
  encode: (result) => encodeValue(result, { maxLength: MAX_RESULT_LENGTH, acceptsDefaults: true }),
  checkResult(result, unused) {
    requireNoPromise(result);
    if (unused !== undefined)
      throw new TypeError(`the handler called reject("${unused.code}"), but neither returned nor threw it`);
  },
};

/** Returns the outcome of a result or a rejection. @throws what the handler throws, or a TypeError that names its mistake */
export function outcomeOf(
  handler: (context: CommandContext) => unknown,
  now: number,
  index: LogIndex,
): string {
  return runHandler(handler, { now, index, version: DATABASE_VERSION }, RULES);
}

export function requireNoPromise(result: unknown): void {
  if (!types.isPromise(result)) return;
  // The promise rejects when the handler next uses a table, and an unhandled rejection would end the process.
  result.catch(() => {});
  throw new TypeError(
    "apply returned a promise: do asynchronous work first, and pass its result to a command",
  );
}
