// Chooses the log index at which a restored group continues.

import { startsAsRecords } from "../../database/state/snapshot-body.js";
import { type LogIndex, maxOf } from "../../raft/core/types.js";
import { indexAfterJumps } from "../../raft/runtime/snapshots/skipped-indexes.js";
import type { BackupBody } from "./state-format.js";
import { isBackupOfStore } from "./store-format.js";

export interface IndexOptions {
  /** The number of restores and recoveries since the backup was made. */
  readonly restoredBefore?: number | undefined;
  /** It concerns only a user's state machine, so that the other groups of its cluster still jump. */
  readonly keepIndex?: boolean | undefined;
}

/** @param usedIndex the highest index that the group is known to have reached */
export async function restoredIndex(
  backup: BackupBody,
  { restoredBefore = 0, keepIndex }: IndexOptions,
  usedIndex = 0n,
): Promise<LogIndex> {
  const { index } = backup.info;
  const isKept = keepIndex === true && !(await isTyped(backup)) && !(await isBackupOfStore(backup));
  return isKept ? index : indexAfterJumps(maxOf(index, usedIndex), restoredBefore + 1);
}

async function isTyped(backup: BackupBody): Promise<boolean> {
  for await (const chunk of backup.body()) return startsAsRecords(chunk);
  return false;
}
