// Runs a query on a state in memory like a command that is rejected: if it sorts an array in place, it gets its result, and the
// change is rolled back.

import { copyValue } from "../../protocol/values/plain-data.js";
import { originOf } from "./proxies.js";
import { QueryJournal } from "./query-wrappers.js";

/** Returns a copy of the result. A query that passes the state to native code, which does not accept proxies, runs again on a copy. */
export function runQuery<Result>(state: object, query: (state: unknown) => Result): Result {
  const outcome = QueryJournal.run((journal) => {
    try {
      const result = query(journal.expose(state));
      if (!journal.wasTypeChecked)
        return { copy: copyValue(result, journal.hasChanges ? undefined : unwrap) };
    } catch (error) {
      if (!journal.wasTypeChecked && !isCloneError(error)) throw error;
    }
    return undefined;
  });
  return outcome === undefined ? copyValue(query(copyValue(state))) : outcome.copy;
}

/** Returns the real object behind a proxy, which is faster to copy. */
function unwrap(value: object): object {
  return originOf(value)?.target ?? value;
}

/** `v8.serialize` throws a plain `Error` with V8's message. */
function isCloneError(thrown: unknown): boolean {
  const { name, message }: Partial<Error> = Object(thrown);
  return name === "DataCloneError" || String(message).endsWith("could not be cloned.");
}
