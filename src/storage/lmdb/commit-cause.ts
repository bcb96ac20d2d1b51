// Extracts the cause of a failed lmdb commit.

/**
 * Returns the cause of a failed commit. lmdb's error says only "Commit failed". The cause is the rejection of its `commitError`
 * promise, which would end the process if it were not handled. That promise may never settle.
 */
export async function commitCause(error: unknown): Promise<unknown> {
  if (!(error instanceof Error) || !("commitError" in error)) return error;
  try {
    await error.commitError;
    return error;
  } catch (reason) {
    return reason;
  }
}
