// Chooses the log index at which a restored group continues. The positions of a typed machine's change feed are log indexes, so
// those of the lost history must not be used again. Other state machines may have stored the backup's index in their state.

import { startsAsRecords } from "../../database/state/snapshot-body.js";
import { type LogIndex, maxOf } from "../../raft/core/types.js";
import type { BackupBody } from "./state-format.js";

/** Three years at 10,000 writes a second. An index still fits into a `number` after 9,000 restores. */
const SKIPPED_INDEXES = 1_000_000_000_000n;

/**
 * @param restoredBefore the number of restores since the backup was made
 * @param usedIndex the highest index that the group is known to have reached
 */
export async function restoredIndex(
  backup: BackupBody,
  restoredBefore = 0,
  usedIndex = 0n,
): Promise<LogIndex> {
  const { index } = backup.info;
  for await (const chunk of backup.body()) {
    if (!startsAsRecords(chunk)) break;
    return maxOf(index, usedIndex) + BigInt(restoredBefore + 1) * SKIPPED_INDEXES;
  }
  return index;
}
