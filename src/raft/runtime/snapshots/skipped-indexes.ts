// Programs use log indexes as fencing tokens and as positions in a feed. A restore or a recovery loses writes whose indexes they may
// know, so the group continues far beyond those. Its state machine restores a snapshot under a higher index than it was taken at.

import { messageOf } from "../../../util/thrown.js";
import { InvariantViolation } from "../../core/errors.js";
import type { LogIndex } from "../../core/types.js";

/** Three years at 10,000 writes a second. An index still fits into a `number` after 9,000 jumps. */
export const SKIPPED_INDEXES = 1_000_000_000_000n;

/** @param jumps one for this restore or recovery, and one for each earlier one that the data does not know of */
export function indexAfterJumps(index: LogIndex, jumps: number): LogIndex {
  return index + BigInt(jumps) * SKIPPED_INDEXES;
}

/** Whether only a jump can have led from one index to the other. The earlier log may have grown by some entries since. */
export function isJumpBetween(earlier: LogIndex, later: LogIndex): boolean {
  return later - earlier > SKIPPED_INDEXES / 2n;
}

/** Whether a snapshot with this index can hold a state that was saved at `savedAt`. */
export function isIndexOfState(index: LogIndex, savedAt: LogIndex): boolean {
  return index === savedAt || index >= savedAt + SKIPPED_INDEXES;
}

/** The way out for a state machine that takes its index from the body of a snapshot, for example because it copies its file. */
const KEEP_INDEX = {
  restore: "repeat the restore, into an empty folder if it creates one, with --keep-index (keepIndex: true)",
  recovery: "stop the survivors, and repeat `recover` on each with --keep-index (keepIndex: true)",
} as const;

export function cannotJump(after: keyof typeof KEEP_INDEX, cause: unknown): InvariantViolation {
  return new InvariantViolation(
    `the state could not be moved to a higher index after a ${after} (${messageOf(cause)}). No data is lost. Correct the cause and ` +
      `start again. If the state machine cannot restore a snapshot under another index, ${KEEP_INDEX[after]}; the indexes of ` +
      "lost writes are then used again",
    { cause },
  );
}
