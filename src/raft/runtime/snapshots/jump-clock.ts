// Programs use log indexes and terms as fencing tokens, and indexes as positions in a feed. A restore or a recovery loses writes whose
// numbers they may know, and the data cannot tell how far other restores have gone since. So the group continues by the clock: at the
// next full second, with the seconds since 1970 as its term, and the microseconds as its index. It uses neither before that second,
// so every later jump goes further.

import { messageOf } from "../../../util/thrown.js";
import { InvariantViolation } from "../../core/errors.js";
import type { EntryId } from "../../core/log/raft-log.js";
import { INDEXES_PER_TERM, withoutHeadStart } from "../../core/raft/election/jump.js";
import { maxOf, type Term } from "../../core/types.js";

/** The distance of a jump of version 0.15.0, whose data still shows it. */
export const FIXED_JUMP = 1_000_000_000_000n;

/** A clock that shows an earlier time has not been set. */
export const EARLIEST_CLOCK_MS: number = Date.UTC(2026, 0);
/** The index no longer fits into a `number` soon afterwards. */
const LATEST_CLOCK_MS = Date.UTC(2255, 0);
/** Quick elections, or a peer whose clock is fast, can take the term ahead of the clock. A node waits this long for it. */
const MAX_WAIT_MS = 60_000;

export function termAt(wallClockMs: number): Term {
  return BigInt(Math.floor(wallClockMs / 1_000));
}

/** Returns the time until a term may be used. It is 0 for a term that is too far ahead to wait for. */
export function msUntilTerm(term: Term, wallClockMs: number): number {
  const aheadMs = Number(term) * 1_000 - wallClockMs;
  return aheadMs > 0 && aheadMs <= MAX_WAIT_MS ? aheadMs : 0;
}

/** Returns why a group that has reached this position cannot continue by this clock, with advice, or undefined if it can. */
export function clockProblem({ index, term }: EntryId, wallClockMs: number): string | undefined {
  const shows = `the clock of this host shows ${new Date(wallClockMs).toISOString()}`;
  const why = "log indexes and terms continue by it after a restore or a recovery";
  if (wallClockMs < EARLIEST_CLOCK_MS || wallClockMs > LATEST_CLOCK_MS)
    return `${shows}, which cannot be right, and ${why}: set the clock, and try again`;
  const reached = withoutHeadStart(index, term);
  // No group writes that much. Version 0.15.0 has moved such an index, so it says nothing about the time.
  const isMoved = reached - term * INDEXES_PER_TERM > FIXED_JUMP / 2n;
  const ofIndex = isMoved ? 0n : reached / INDEXES_PER_TERM;
  const canWait = term < termAt(wallClockMs + MAX_WAIT_MS);
  if (canWait && ofIndex <= maxOf(term, termAt(wallClockMs))) return undefined;
  return (
    `${shows}, which is ${maxOf(term, ofIndex) - termAt(wallClockMs)} s behind the data, and ${why}: set the clock, and try again. ` +
    "If it is right, an earlier clock was ahead: repeat the restore or the recovery with --keep-index (keepIndex: true), " +
    "which uses the indexes and terms of lost writes again"
  );
}

/** The way out for a state machine that takes its index from the body of a snapshot, or has too few bits for it. */
const KEEP_INDEX = {
  atStart: "repeat the restore, into an empty folder if it creates one,",
  asLeader: "stop the nodes, and repeat `recover` on each, or the restore into empty folders,",
} as const;

export function cannotJump(when: keyof typeof KEEP_INDEX, cause: unknown): InvariantViolation {
  return new InvariantViolation(
    `the state could not be moved to a higher index after a restore or a recovery (${messageOf(cause)}). No data is lost. Correct the ` +
      `cause and start again. If the state machine cannot restore a snapshot under an index of up to 53 bits, ${KEEP_INDEX[when]} ` +
      "with --keep-index (keepIndex: true); the indexes and terms of lost writes are then used again",
    { cause },
  );
}
