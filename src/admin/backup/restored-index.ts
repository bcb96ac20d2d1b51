// Decides whether a restored group jumps beyond the indexes and terms of its lost writes.

import { startsAsRecords } from "../../database/state/snapshot-body.js";
import type { EntryId } from "../../raft/core/log/raft-log.js";
import { clockProblem } from "../../raft/runtime/snapshots/jump-clock.js";
import { usage } from "./backup-error.js";
import type { BackupBody } from "./state-format.js";
import { isBackupOfStore } from "./store-format.js";

export interface IndexOptions {
  /** While the clock is right, it concerns only a user's state machine, so that the other groups of its cluster still jump. */
  readonly keepIndex?: boolean | undefined;
}

/**
 * @param reached how far the group is known to have come
 * @throws BackupError `usage` if the clock is behind that
 */
export async function mustJump(
  backup: BackupBody,
  options: IndexOptions,
  reached: EntryId = backup.info,
): Promise<boolean> {
  requireClock(reached, options);
  if (options.keepIndex !== true) return true;
  const isClockRight = clockProblem(reached, Date.now()) === undefined;
  return isClockRight && ((await isTyped(backup)) || (await isBackupOfStore(backup)));
}

/** @throws BackupError `usage` if the group would have to jump by a clock that is behind this position */
export function requireClock(reached: EntryId, { keepIndex }: IndexOptions): void {
  const problem = keepIndex === true ? undefined : clockProblem(reached, Date.now());
  if (problem !== undefined) throw usage(problem);
}

async function isTyped(backup: BackupBody): Promise<boolean> {
  for await (const chunk of backup.body()) return startsAsRecords(chunk);
  return false;
}
