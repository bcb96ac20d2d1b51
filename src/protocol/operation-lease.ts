// Decides whether an operation on whole processes is still running. Its program renews its record every two seconds.

const LEASE_MS = 15_000n;

/** @param nowMs the time of a process, in milliseconds since 1970 */
export function isRunningAt(
  record: { readonly ended: boolean; readonly updatedMs: bigint } | undefined,
  nowMs: bigint,
): boolean {
  return record !== undefined && !record.ended && nowMs - record.updatedMs < LEASE_MS;
}
