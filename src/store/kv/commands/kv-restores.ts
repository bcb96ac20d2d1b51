// How a restore or a recovery affects revisions. Clients know revisions of lost writes, so the store skips them, and remembers which.
//
// The state lists the skipped revisions in two forms. A plain number stands for the 10^9 revisions before it, which is all that
// version 0.15.0 reads. Two marked numbers are the revisions before and after a jump. That version keeps them, and never meets them.

import { maxOf } from "../../../raft/core/types.js";

/** It must be the same on all members for as long as restored stores exist. */
export const SKIPPED_REVISIONS = 1_000_000_000n;
const MARK = 1n << 63n;

/** Returns the list of skipped revisions after a jump from one revision to another. */
export function withSkipped(restored: readonly bigint[], last: bigint, first: bigint): bigint[] {
  const plain = first - last >= SKIPPED_REVISIONS ? [last + SKIPPED_REVISIONS, first] : [];
  return [MARK + last, MARK + first, ...restored, ...plain];
}

/** Returns the first revision after the latest restore or recovery, or 0n if there was none. */
export function revisionAfterRestore(restored: readonly bigint[]): bigint {
  return restored.reduce((latest, revision) => maxOf(latest, revision % MARK), 0n);
}

/**
 * Compares a key's mod revision with a revision that a client knows, and returns -1, 0 or 1. If a restore skipped the client's
 * revision, every existing key counts as modified since, because any of them may differ.
 * @param modRevision 0n if the key does not exist
 * @param restored the list of skipped revisions
 */
export function compareModRevision(modRevision: bigint, known: bigint, restored: readonly bigint[]): number {
  if (modRevision > 0n && isSkipped(known, restored)) return 1;
  return modRevision < known ? -1 : modRevision > known ? 1 : 0;
}

function isSkipped(revision: bigint, restored: readonly bigint[]): boolean {
  return restored.some((number, at) => {
    if (number < MARK) return revision < number && revision > number - SKIPPED_REVISIONS;
    return at % 2 === 0 && revision + MARK > number && revision + MARK < (restored[at + 1] ?? 0n);
  });
}
