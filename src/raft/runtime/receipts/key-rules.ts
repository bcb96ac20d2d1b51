// The rules for idempotency keys, which are the same for a database and for a user's state machine. A database applies
// its log by them, so a change needs a new machine format.

import { factsOf, withFacts } from "../error-facts.js";
import { invalid, RaftNodeError } from "../errors.js";

export const KEY_RETENTION_MS = 24 * 60 * 60 * 1000;
/** The retention of a key that a transport has generated, and that no later call will use. */
export const CALL_KEY_RETENTION_MS = 10 * 60 * 1000;
/** A group keeps the results of only its latest keys. */
export const MAX_KEPT_RESULTS = 100_000;
export const MAX_KEPT_RESULT_BYTES = 32 * 1024 * 1024;

const MAX_KEY_BYTES = 255;

/** Returns an empty string if there is no key. */
export function checkKey(key: unknown): string {
  if (key === undefined) return "";
  const isText = typeof key === "string" && key !== "" && key.isWellFormed();
  if (isText && Buffer.byteLength(key) <= MAX_KEY_BYTES) return key;
  throw invalid(`idempotencyKey must be a string of 1 to ${MAX_KEY_BYTES} bytes`);
}

/** The error for a call that repeats an idempotency key whose outcome is gone. Its code says that another attempt is useless. */
export function outcomeDisplaced(mayBeApplied = false): RaftNodeError {
  const error = new RaftNodeError(
    "invalidArgument",
    "a command with this idempotencyKey has already run, but its result is no longer kept: read the state to learn its effect",
    { outcome: "unknown", mayBeApplied },
  );
  return withFacts(error, { condition: "resultNotKept" });
}

/** Whatever has become of this call, an earlier one with its key may have had an effect. */
export function uncertain(error: RaftNodeError, why = "", mayBeApplied = false): RaftNodeError {
  const { code, message, leaderHint, reason, cause } = error;
  const detail = { leaderHint, reason, cause, outcome: "unknown", mayBeApplied } as const;
  return withFacts(new RaftNodeError(code, message + why, detail), factsOf(error));
}
