// Advances the leader's commit index and releases the reads that were waiting for it.

import type { Term } from "../../types.js";
import { releaseEarlyReads } from "../reads/read-index.js";
import { emitTrace, type LeaderRole, type RaftState } from "../state.js";

/**
 * Commits the entries that a quorum holds, if the newest of them is from the current term (paper §5.4.2). raft-rs:
 * `maybe_commit`.
 * @returns whether the commit index moved.
 */
export function maybeCommit(raft: RaftState, leader: LeaderRole): boolean {
  const { index } = raft.tracker.maximalCommittedIndex();
  if (!commitUpTo(raft, index, raft.term)) return false;
  // A removed leader that keeps leading no longer has a progress of its own.
  raft.tracker.get(raft.id)?.updateCommitted(raft.log.committed);
  releaseEarlyReads(raft, leader);
  return true;
}

function commitUpTo(raft: RaftState, index: bigint, term: Term): boolean {
  if (!raft.log.maybeCommit(index, term)) return false;
  emitTrace(raft, { type: "committed", index });
  return true;
}
