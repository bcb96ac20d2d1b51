// The transitions between the four roles. Each one creates the new role's data and discards the old role's votes, reads, transfer
// and pending change. Callers must continue with the role that a transition returns.

import { maxElectionTick, minElectionTick } from "../config.js";
import { InvariantViolation, invariant } from "../errors.js";
import { NO_BYTES, newNormalEntry } from "../messages.js";
import { NO_NODE, type NodeId, type Term } from "../types.js";
import { ReadQueue } from "./reads/read-queue.js";
import { appendToOwnLog } from "./replication/append.js";
import { UncommittedBudget } from "./replication/uncommitted-budget.js";
import {
  type CandidateRole,
  emitTrace,
  type FollowerRole,
  type LeaderRole,
  type RaftState,
} from "./state.js";

/** Follows `leader`, which may be NO_NODE, in `term`. The vote is kept if the term does not change. */
export function becomeFollower(raft: RaftState, term: Term, leader: NodeId): FollowerRole {
  if (raft.term !== term && raft.pendingRequestSnapshot !== 0n) {
    raft.pendingRequestSnapshot = 0n;
    raft.wantsSnapshot = true;
  }
  reset(raft, term);
  // Only a leader may apply unpersisted entries, because a follower's entries may still be replaced.
  raft.log.maxApplyUnpersistedLogLimit = 0;
  const role: FollowerRole = { kind: "follower", leader };
  raft.role = role;
  emitTrace(raft, { type: "becameFollower", term, leader });
  return role;
}

/** Becomes a pre-candidate. The term, vote and election timer are unchanged, so the group is not disrupted (thesis §9.6). */
export function becomePreCandidate(raft: RaftState): CandidateRole {
  if (raft.role.kind === "leader") throw new InvariantViolation("a leader cannot become a pre-candidate");
  raft.tracker.resetVotes();
  const role: CandidateRole = { kind: "preCandidate" };
  // Forgetting the leader allows this node to vote for others under check-quorum.
  raft.role = role;
  emitTrace(raft, { type: "becamePreCandidate", term: raft.term });
  return role;
}

/** Enters the next term and votes for itself. The vote counts once it is durable. */
export function becomeCandidate(raft: RaftState): CandidateRole {
  if (raft.role.kind === "leader") throw new InvariantViolation("a leader cannot become a candidate");
  reset(raft, raft.term + 1n);
  // A node that can lead does not need a snapshot to fix its log.
  raft.pendingRequestSnapshot = 0n;
  raft.wantsSnapshot = false;
  raft.vote = raft.id;
  raft.outbox.voteForSelf(raft.term);
  const role: CandidateRole = { kind: "candidate" };
  raft.role = role;
  emitTrace(raft, { type: "becameCandidate", term: raft.term });
  return role;
}

/** Becomes leader of the term just won, and appends the empty entry that lets older entries commit (paper §8). */
export function becomeLeader(raft: RaftState): LeaderRole {
  if (raft.role.kind === "follower")
    throw new InvariantViolation("a follower cannot become leader without votes");
  const lastIndex = raft.log.lastIndex();
  // A leader has every committed entry. This one would give new commands indexes that count as applied.
  invariant(
    raft.log.applied <= lastIndex + 1n,
    () =>
      `applied is ${raft.log.applied}, but this node was elected with a log that ends at ${lastIndex}: the log has lost entries, or the state belongs to another log`,
  );
  reset(raft, raft.term);
  const role: LeaderRole = {
    kind: "leader",
    heartbeatElapsed: 0,
    ticks: 0,
    // Entries from earlier terms may hold a membership change, so no new change is accepted until they are all applied.
    pendingConfIndex: lastIndex,
    leaveAttempts: 0,
    transferTarget: undefined,
    leaseForfeited: false,
    uncommitted: new UncommittedBudget(raft.settings.maxUncommittedSize, lastIndex),
    reads: new ReadQueue(),
  };
  raft.role = role;
  raft.log.maxApplyUnpersistedLogLimit = raft.settings.maxApplyUnpersistedLogLimit;
  for (const id of raft.tracker.ids()) {
    const progress = raft.tracker.get(id);
    progress?.reset(lastIndex + 1n, progress.inflights.capacity, raft.settings.maxInflightBytes);
  }
  const own = raft.tracker.get(raft.id);
  if (own !== undefined) {
    own.maybeUpdate(raft.log.persisted);
    own.becomeReplicate();
    own.recentActive = true;
    own.updateCommitted(raft.log.committed);
  }
  emitTrace(raft, { type: "becameLeader", term: raft.term, lastIndex });
  appendToOwnLog(raft, role, [newNormalEntry(0n, 0n, NO_BYTES)]);
  return role;
}

/** Resets the state shared by all transitions except the one to pre-candidate. raft-rs: `reset`. */
function reset(raft: RaftState, term: Term): void {
  if (raft.term !== term) {
    raft.term = term;
    raft.vote = NO_NODE;
  }
  raft.electionElapsed = 0;
  raft.earlyElection = undefined;
  raft.randomizedElectionTimeout = raft.settings.randomInt(
    minElectionTick(raft.settings),
    maxElectionTick(raft.settings),
  );
  raft.tracker.resetVotes();
}
