// Checks a write as a whole before the log changes, and copies it, because the caller may reuse it while it waits for the disk.

import type { HardState, Snapshot } from "../../../gen/eraftpb_pb.js";
import { requireMembership } from "../../core/confchange/restore.js";
import { InvariantViolation } from "../../core/errors.js";
import { toHardState, toOwnEntries, toSnapshot } from "../../core/input/records.js";
import { requireObject } from "../../core/input/values.js";
import { type LogPositions, requireAppendable, requireKeepsVote } from "../../core/log/write-rules.js";
import { copySnapshot, newConfState, newHardState, snapshotPosition } from "../../core/messages.js";
import { type LogIndex, maxOf } from "../../core/types.js";
import type { LogWrite } from "../../runtime/ports/log.js";

/** What a log knows besides its entries. */
export interface LogFacts {
  readonly hardState: HardState;
  /** The highest index that is known to be committed. */
  readonly committed: LogIndex;
  readonly snapshot: Snapshot | undefined;
}

/**
 * Returns the write that the log performs, which shares nothing with `write` but frozen entries.
 * @throws TypeError, RangeError, ConfChangeError or InvariantViolation, naming the broken rule
 */
export function checkWrite(write: LogWrite, log: LogPositions, facts: LogFacts): LogWrite {
  const { hardState: before, committed } = facts;
  requireObject("the Ready to append", write);
  const snapshot = write.snapshot && copySnapshot(toSnapshot(write.snapshot));
  const base = snapshot ? replacedBy(snapshot, log) : log;
  const entries = toOwnEntries(write.entries);
  requireAppendable(base, entries, snapshot ? 0n : committed);
  const { term, vote, commit } = write.hardState ? following(facts, write.hardState) : before;
  // A snapshot always advances the commit index.
  const reached = maxOf(commit, base.firstIndex() - 1n);
  const lastIndex = entries.at(-1)?.index ?? base.lastIndex();
  const needed = maxOf(reached, committed);
  if (needed > lastIndex)
    throw new InvariantViolation(`commit ${needed} is beyond the last entry ${lastIndex}`);
  const hardState = write.hardState || reached !== commit ? newHardState(term, vote, reached) : undefined;
  return { snapshot: snapshot ?? undefined, entries, hardState, mustSync: write.mustSync };
}

/** Returns the empty log that the snapshot leaves. */
function replacedBy(snapshot: Snapshot, log: LogPositions): LogPositions {
  const { index, term } = snapshotPosition(snapshot);
  const boundary = log.firstIndex() - 1n;
  if (index < boundary || index === 0n) {
    throw new InvariantViolation(`a snapshot at ${index} cannot replace a log that begins after ${boundary}`);
  }
  requireMembership(snapshot.metadata?.confState ?? newConfState());
  return { firstIndex: () => index + 1n, lastIndex: () => index, term: () => term };
}

function following({ hardState: before, snapshot }: LogFacts, given: HardState): HardState {
  const next = toHardState(given);
  requireKeepsVote(before, next);
  if (next.commit >= before.commit) return next;
  // `saveSnapshot` has stored the commit index of a LightReady, which may be newer than a Ready that waited for its turn.
  if (before.commit === snapshot?.metadata?.index) return { ...next, commit: before.commit };
  throw new InvariantViolation(
    `the hard state would go back from commit ${before.commit} to ${next.commit}: store every Ready in order`,
  );
}
