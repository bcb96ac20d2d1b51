// Recognises exceptions that depend on the process instead of the command. Stack frames shrink when a function is optimized, and
// free memory differs between machines, so the same command can fail on one replica and succeed on another.

import { types } from "node:util";

/** V8 marks these errors only by their messages. */
const MESSAGES: ReadonlySet<string> = new Set([
  "Maximum call stack size exceeded",
  "Array buffer allocation failed",
]);
const MAX_CAUSES = 8;

/** Returns the runtime's error if it was thrown, or is among the causes of what a handler has thrown instead. */
export function runtimeLimitIn(thrown: unknown): Error | undefined {
  let error = thrown;
  for (let depth = 0; depth < MAX_CAUSES && types.isNativeError(error); depth += 1) {
    if (error.name === "RangeError" && MESSAGES.has(error.message)) return error;
    error = error.cause;
  }
  return undefined;
}
