// One step of logical time. Nothing in the core knows how long a tick lasts.

import { assertNever } from "../errors.js";
import { NO_NODE } from "../types.js";
import { tickEarlyElection } from "./election/early-election.js";
import { startElection } from "./election/election.js";
import { checkQuorum } from "./election/quorum-check.js";
import { abortTransfer } from "./election/transfer.js";
import { maybeLeaveJoint } from "./membership/leave-joint.js";
import { broadcastHeartbeat } from "./replication/replication.js";
import { becomeFollower } from "./roles.js";
import { type LeaderRole, leaderOf, type RaftState } from "./state.js";

/**
 * How many election timeouts a node waits while its state machine restores a snapshot, or while it is told to let others lead:
 * they could answer at once. If there are none, a leader that cannot answer yet is better than none: it commits, and brings
 * followers up to date.
 */
const DEFERRED_ELECTION_TIMEOUTS = 3;

/** @returns whether there is probably something to do now. raft-rs: `tick`. */
export function tick(raft: RaftState): boolean {
  raft.ticksSinceStart += 1;
  const { role } = raft;
  switch (role.kind) {
    case "leader":
      return tickLeader(raft, role);
    case "follower":
    case "candidate":
    case "preCandidate":
      return tickElection(raft);
    default:
      return assertNever(role);
  }
}

/** The randomised timeout decides only here; lease, quorum check and transfer deadline use `electionTick`. */
function tickElection(raft: RaftState): boolean {
  raft.electionElapsed += 1;
  const { electionElapsed, log, randomizedElectionTimeout, settings } = raft;
  // Without pre-votes, others that cannot win would begin its wait again and again.
  const defersElection = (log.isRestoring || raft.defersElections) && settings.preVote;
  const timeouts = defersElection ? DEFERRED_ELECTION_TIMEOUTS : 1;
  if (electionElapsed < timeouts * randomizedElectionTimeout) return tickEarlyElection(raft);
  raft.earlyElection = undefined;
  // Also when the campaign is refused: the node waits for another full timeout.
  raft.electionElapsed = 0;
  const hasCampaigned = raft.promotable && startElection(raft, false).accepted;
  // It has heard from no leader for a whole timeout: if it kept its leader, the clock begun anew would renew the lease. A
  // learner, which keeps its leader for ever in raft-rs, would take itself for up to date.
  const hasLostLeader = !hasCampaigned && leaderOf(raft) !== NO_NODE;
  if (hasLostLeader) becomeFollower(raft, raft.term, NO_NODE);
  return raft.promotable || hasLostLeader;
}

function tickLeader(raft: RaftState, leader: LeaderRole): boolean {
  leader.heartbeatElapsed += 1;
  leader.ticks += 1;
  raft.electionElapsed += 1;
  let hasWork = false;
  if (raft.electionElapsed >= raft.settings.electionTick) {
    raft.electionElapsed = 0;
    if (raft.settings.checkQuorum) {
      hasWork = true;
      checkQuorum(raft);
      if (raft.role !== leader) return true;
    }
    abortTransfer(raft, leader);
  }
  if (leader.heartbeatElapsed >= raft.settings.heartbeatTick) {
    leader.heartbeatElapsed = 0;
    broadcastHeartbeat(raft, leader);
    maybeLeaveJoint(raft, leader);
    hasWork = true;
  }
  return hasWork;
}
