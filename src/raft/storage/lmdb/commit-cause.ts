// Extracts the cause of a failed lmdb commit.

import { endsWithin } from "../../../util/delay.js";
import type { Clock } from "../../runtime/ports.js";

const CAUSE_WAIT_MS = 1_000;

/**
 * Returns the cause of a failed commit. lmdb's error says only "Commit failed". The cause is the rejection of its `commitError`
 * promise, which would end the process if it were not handled. That promise may never settle, so the wait is limited.
 */
export async function commitCause(error: unknown, clock: Pick<Clock, "after">): Promise<unknown> {
  if (!(error instanceof Error) || !("commitError" in error)) return error;
  try {
    await endsWithin(clock, CAUSE_WAIT_MS, Promise.resolve(error.commitError));
    return error;
  } catch (reason) {
    return reason;
  }
}
