// Lets a handler or a query refuse a call. Creating a rejection does not end the user's function, so a forgotten `return` would allow
// what it was meant to refuse. To detect that, the latest rejection is remembered while the function runs.

import { Rejection } from "../../protocol/command-errors.js";

/** Handlers and queries are synchronous, so one variable serves all of them. */
let created: Rejection | undefined;

/**
 * Creates a rejection for a query to return. Local and remote callers get a `CommandRejected` with this code, message and details.
 * The handler of a typed command receives the same function in its context. The `apply` of a `SqliteState` throws or returns it.
 *
 * @example
 * queries: { topic: ({ topics }, name: string) => topics.get(name) ?? reject("notFound", `there is no topic ${name}`) }
 */
export function reject<const Code extends string, Details = undefined>(
  code: Code,
  message: string = code,
  details?: Details,
): Rejection<Code, NoInfer<Details>> {
  const rejection = new Rejection(code, message, details as Details);
  created = rejection;
  return rejection;
}

/**
 * Returns the result of the user's function, or the rejection that it has returned or thrown.
 * @param checkResult is called unless the function rejects, with a rejection that it has created all the same
 */
export function resultOrRejection(
  userCode: () => unknown,
  checkResult: ((result: unknown, unused: Rejection | undefined) => void) | undefined,
): unknown {
  const outer = created;
  created = undefined;
  try {
    const result = userCode();
    if (!(result instanceof Rejection)) checkResult?.(result, created);
    return result;
  } catch (thrown) {
    if (thrown instanceof Rejection) return thrown;
    throw thrown;
  } finally {
    created = outer;
  }
}
