// How a restore from a backup affects revisions. The old store kept running after the backup, so its clients know revisions that
// the restored store never had. The restored store therefore skips more revisions than the old one can have used.

/** Enough for years of writes. It must be the same on all members for as long as restored stores exist. */
export const SKIPPED_REVISIONS = 1_000_000_000n;

/**
 * Compares a key's mod revision with a revision that a client knows, and returns -1, 0 or 1. If a restore skipped the client's
 * revision, every existing key counts as modified since, because any of them may differ.
 * @param modRevision 0n if the key does not exist
 * @param restored the first revision after each restore
 */
export function compareModRevision(modRevision: bigint, known: bigint, restored: readonly bigint[]): number {
  const isSkipped = restored.some((first) => known < first && known > first - SKIPPED_REVISIONS);
  if (isSkipped && modRevision > 0n) return 1;
  return modRevision < known ? -1 : modRevision > known ? 1 : 0;
}
