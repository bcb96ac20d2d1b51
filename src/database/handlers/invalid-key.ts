// The error about an invalid key. Code that runs on every replica may catch it and store its message, so there the message must be
// the same in every version, although that one does not name the type of the key.

import { shown } from "../../util/shown.js";
import { messageOf } from "../../util/thrown.js";

const RULE =
  "a key must be a valid Unicode string, a number, a bigint of up to 64 bits, or an array of those";

let isReplicated = false;
/** The explanation is kept beside its error, because a handler could also store the error's class or properties. */
const explanations = new WeakMap<object, { readonly message: string; readonly explanation: string }>();

export function invalidKey(part: unknown): TypeError {
  const explanation = `${RULE}, but contains ${shown(part)}`;
  const error = new TypeError(isReplicated ? `${RULE}, but contains ${String(part)}` : explanation);
  explanations.set(error, { message: error.message, explanation });
  return error;
}

/** Returns the message for callers, if the error is about a key and no handler has reworded it. */
export function explanationOfKey(error: unknown): string | undefined {
  const known = explanations.get(Object(error));
  return known !== undefined && known.message === messageOf(error) ? known.explanation : undefined;
}

/** Calls a handler or a migration that every replica runs. */
export function runReplicated<T>(run: () => T): T {
  isReplicated = true;
  try {
    return run();
  } finally {
    isReplicated = false;
  }
}
