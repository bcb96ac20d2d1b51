// A storage may write a Ready's entries before its hard state. After a crash between the two, the stored term and commit index are
// older than the log. A starting node derives what it must know of both from the log itself.

import type { HardState } from "../../../gen/eraftpb_pb.js";
import type { Config } from "../config.js";
import type { RaftLog } from "../log/raft-log.js";
import { newHardState } from "../messages.js";
import { type LogIndex, maxOf, minOf, NO_NODE } from "../types.js";

/** Returns the stored hard state, raised to what the log and the applied index prove. */
export function hardStateAtStart(stored: HardState, log: RaftLog, config: Config): HardState {
  // Compacted and applied entries were committed, even if the stored commit index lags behind them.
  const known = maxOf(stored.commit, minOf(log.applied, log.lastIndex()));
  const commit = commitProvenByChanges(log, known, config.maxCommittedSizePerReady);
  const term = maxOf(stored.term, log.lastTerm());
  // A vote is sent only once it is durable, so this node has given none in a term that it has not stored.
  return newHardState(term, term === stored.term ? stored.vote : NO_NODE, commit);
}

/**
 * Returns the index of the log's second-to-last membership change, or `known` if that is higher. A node that did not count that
 * change as committed could campaign with a membership that is two changes old, whose majorities need not overlap the current ones.
 *
 * The change is committed, because a leader appends a change only after it has applied all earlier ones, and up to the last change
 * this log equals the log of the leader that appended it (paper §5.3). raft-rs follows the same rule. Recovering
 * a group or restoring a backup appends no change.
 *
 * Only the entries after `known` are read. Each Ready with entries carries the commit index, so these are the entries that were
 * uncommitted at the last complete write, and those of the interrupted one.
 */
function commitProvenByChanges(log: RaftLog, known: LogIndex, pageBytes: number): LogIndex {
  const lastIndex = log.lastIndex();
  if (lastIndex - known < 2n) return known;
  const changes = log.confChanges(known + 1n, lastIndex + 1n, pageBytes, {
    canAsync: false,
    purpose: "confChangeScan",
  });
  return [...changes].at(-2) ?? known;
}
