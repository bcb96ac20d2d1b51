// The rules by which a restored or recovered group moves beyond the indexes of its lost writes. A leader commits its jump alone, so
// another one may jump without knowing of it. The index therefore follows from the term: a later leader always jumps further, and
// its snapshot replaces those of the earlier ones. See docs/internals/decisions/0030.

import type { Message } from "../../../../gen/eraftpb_pb.js";
import type { LogIndex, Term } from "../../types.js";
import type { RaftState } from "../state.js";

/** The term of a jump counts seconds, so its index counts microseconds. */
export const INDEXES_PER_TERM = 1_000_000n;

/** Version 0.15.0 could move an index beyond that of any term. Such a group stays ahead by a multiple of this distance. */
const HEAD_START = 1_000_000_000_000_000n;

/** Whether this node leads, and has applied and stored its whole log. Every later leader then has the same state. */
export function mayJump({ role, log }: RaftState): boolean {
  return role.kind === "leader" && log.applied === log.lastIndex() && log.persisted === log.lastIndex();
}

/**
 * Returns the index at which a group continues.
 * @param term the term of the leader that jumps. The first write has a later one
 * @param usedIndex the highest index that the group is known to have reached
 */
export function indexAfterJump(term: Term, usedIndex: LogIndex): LogIndex {
  const index = (term + 1n) * INDEXES_PER_TERM;
  return index > usedIndex ? index : index + ((usedIndex - index) / HEAD_START + 1n) * HEAD_START;
}

/** Returns an index of a log without the head start that `indexAfterJump` has given it, or would give it. */
export function withoutHeadStart(index: LogIndex, term: Term): LogIndex {
  const ahead = index - term * INDEXES_PER_TERM;
  return ahead < 0n ? index : index - ((ahead + HEAD_START / 2n) / HEAD_START) * HEAD_START;
}

/**
 * Whether this node would elect a candidate that lacks its jump. It could acknowledge none of that leader's entries, so a leader that
 * needs its vote would never commit, and never jump itself.
 * @param jumpedTo an index that this node has committed, at or after its jump
 */
export function lacksJump({ log }: RaftState, { index, logTerm }: Message, jumpedTo: LogIndex): boolean {
  return index < jumpedTo && log.isUpToDate(index, logTerm);
}
