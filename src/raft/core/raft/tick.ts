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
 * How many election timeouts a node waits while it restores a snapshot or defers elections, because other nodes could serve
 * requests immediately. If none can, a leader that cannot serve yet is better than no leader: it commits entries and brings
 * followers up to date.
 */
const DEFERRED_ELECTION_TIMEOUTS = 3;

/**
 * Advances logical time by one tick. raft-rs: `tick`.
 * @returns whether there is probably work to do.
 */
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

/** Only elections use the randomised timeout. The lease, quorum check and transfer deadline use `electionTick`. */
function tickElection(raft: RaftState): boolean {
  raft.electionElapsed += 1;
  const { electionElapsed, log, randomizedElectionTimeout, settings } = raft;
  // Without pre-votes, candidates that cannot win would keep restarting this node's longer wait.
  const defersElection = (log.isRestoring || raft.defersElections) && settings.preVote;
  const timeouts = defersElection ? DEFERRED_ELECTION_TIMEOUTS : 1;
  if (electionElapsed < timeouts * randomizedElectionTimeout) return tickEarlyElection(raft);
  raft.earlyElection = undefined;
  // Reset even if the campaign is refused, so that the node waits another full timeout.
  raft.electionElapsed = 0;
  const hasCampaigned = raft.promotable && startElection(raft, false).accepted;
  // The node has not heard from a leader for a whole timeout. If it kept its leader, the reset timer would renew the lease, and a
  // learner would consider itself up to date. In raft-rs, a learner keeps its leader forever.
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
