// A call that reads an unfinished index is retried. That holds even if its code catches the error, as its result would be wrong.

import { NotYetReadable } from "../../errors.js";

/** The error that was thrown to the running handler or query. They are synchronous, so one variable serves all of them. */
let interruption: NotYetReadable | undefined;

export function unfinishedIndex(table: string, index: string): NotYetReadable {
  interruption = new NotYetReadable(`the index ${index} of table ${table} is still being built`);
  return interruption;
}

/** @throws NotYetReadable if the function has read an unfinished index, whatever it has returned or thrown */
export function requiringIndexes<T>(userCode: () => T): T {
  interruption = undefined;
  let result: T;
  try {
    result = userCode();
  } catch (error) {
    throw interruption ?? error;
  }
  // The promise of an asynchronous reader must reach its caller, or its rejection would be unhandled.
  if (interruption !== undefined && !(result instanceof Promise)) throw interruption;
  return result;
}
