// Elections (paper §5.2, §5.4.1; thesis §9.6): requesting, granting and counting votes.

import { type Message, MessageType } from "../../../../gen/eraftpb_pb.js";
import { copyBytes, newMessage } from "../../messages.js";
import { ACCEPTED, dropped, maxOf, NO_NODE, type NodeId, type StepOutcome } from "../../types.js";
import { send } from "../outbox.js";
import { broadcastAppend } from "../replication/replication.js";
import { becomeCandidate, becomeFollower, becomeLeader, becomePreCandidate } from "../roles.js";
import { type CandidateRole, emitTrace, leaderOf, type RaftState } from "../state.js";

/**
 * The context of a vote request in an election that the leader itself requested, so its lease does not apply. raft-rs and etcd
 * use the same bytes.
 */
const CAMPAIGN_TRANSFER = new TextEncoder().encode("CampaignTransfer");

export function isTransferCampaign(message: Message): boolean {
  const { context } = message;
  return (
    context.length === CAMPAIGN_TRANSFER.length &&
    CAMPAIGN_TRANSFER.every((byte, position) => byte === context[position])
  );
}

/**
 * Starts an election if this node is allowed to. raft-rs: `hup`, with the guards of etcd/raft.
 * @param transfer whether the leader requested the election, which skips the pre-vote and overrides the lease.
 */
export function startElection(raft: RaftState, transfer: boolean): StepOutcome {
  if (raft.role.kind === "leader") return ACCEPTED;
  if (!raft.promotable || raft.log.unstable.snapshot !== undefined) return refuse(raft, "notPromotable");
  // The current leader can serve its clients, and this node could not until the restore completes.
  if (transfer && raft.log.isRestoring) return refuse(raft, "notPromotable");
  // A committed but unapplied change may have removed this node as a voter, or added other voters.
  if (hasUnappliedConfChange(raft)) return refuse(raft, "pendingConfChange");
  if (raft.settings.preVote && !transfer) campaignForPreVotes(raft);
  else campaign(raft, transfer);
  return ACCEPTED;
}

/**
 * Starts the election of a leader that has stepped down for a jump. Like a transfer, it overrides the lease, which
 * was this node's own. It does not wait for the restore, because the others would elect a leader meanwhile.
 */
export function resumeLeadership(raft: RaftState): StepOutcome {
  if (!raft.promotable || raft.log.unstable.snapshot !== undefined) return refuse(raft, "notPromotable");
  campaign(raft, true);
  return ACCEPTED;
}

function refuse(raft: RaftState, reason: "notPromotable" | "pendingConfChange"): StepOutcome {
  emitTrace(raft, { type: "campaignRefused", reason });
  return dropped(reason);
}

function hasUnappliedConfChange(raft: RaftState): boolean {
  const { log, settings } = raft;
  return log.hasConfChange(log.applied + 1n, log.committed + 1n, settings.maxCommittedSizePerReady, {
    canAsync: false,
    purpose: "confChangeScan",
  });
}

/** A pre-vote changes no persistent state, so this node's own pre-vote counts immediately. */
function campaignForPreVotes(raft: RaftState): void {
  const candidate = becomePreCandidate(raft);
  // Send the requests first: a sole voter becomes a candidate as soon as its own pre-vote is counted.
  requestVotes(raft, MessageType.MsgRequestPreVote, raft.term + 1n, false);
  poll(raft, candidate, raft.id, true);
}

/** The node's own vote counts only once it is durable: see `countSelfVote`. */
function campaign(raft: RaftState, transfer: boolean): void {
  becomeCandidate(raft);
  requestVotes(raft, MessageType.MsgRequestVote, raft.term, transfer);
}

function requestVotes(
  raft: RaftState,
  msgType: MessageType.MsgRequestVote | MessageType.MsgRequestPreVote,
  term: bigint,
  transfer: boolean,
): void {
  const { log, settings } = raft;
  const { index: commit, term: commitTerm } = log.commitInfo();
  for (const id of raft.tracker.conf.voters.ids()) {
    if (id === raft.id) continue;
    const message = newMessage(msgType, id, { term, index: log.lastIndex(), logTerm: log.lastTerm() });
    message.commit = commit;
    message.commitTerm = commitTerm;
    message.priority = settings.priority;
    message.deprecatedPriority = maxOf(settings.priority, 0n);
    if (transfer) message.context = copyBytes(CAMPAIGN_TRANSFER);
    send(raft, message);
  }
}

/** Counts this node's vote for itself in `term`, now that the vote is durable. */
export function countSelfVote(raft: RaftState, term: bigint): void {
  if (raft.role.kind === "candidate" && raft.term === term) poll(raft, raft.role, raft.id, true);
}

/** Records a vote, and changes role if that decides the election. */
function poll(raft: RaftState, candidate: CandidateRole, from: NodeId, granted: boolean): void {
  raft.tracker.recordVote(from, granted);
  switch (raft.tracker.tallyVotes().result) {
    case "won":
      if (candidate.kind === "preCandidate") {
        campaign(raft, false);
      } else {
        becomeLeader(raft);
        broadcastAppend(raft);
      }
      return;
    case "lost":
      // Keep the current term: a lost pre-vote round never entered the next one.
      becomeFollower(raft, raft.term, NO_NODE);
      return;
    case "pending":
  }
}

/** Handles a vote or pre-vote response on a candidate. */
export function handleVoteResponse(raft: RaftState, candidate: CandidateRole, message: Message): StepOutcome {
  const isPreVoteResponse = message.msgType === MessageType.MsgRequestPreVoteResponse;
  if (isPreVoteResponse !== (candidate.kind === "preCandidate")) {
    emitTrace(raft, {
      type: "messageIgnored",
      msgType: message.msgType,
      from: message.from,
      reason: "otherPhase",
    });
    return ACCEPTED;
  }
  poll(raft, candidate, message.from, !message.reject);
  maybeCommitByVote(raft, message);
  return ACCEPTED;
}

/** Grants or rejects a vote or pre-vote. @returns whether it was granted */
export function respondToVoteRequest(raft: RaftState, message: Message): boolean {
  const preVote = message.msgType === MessageType.MsgRequestPreVote;
  const responseType = preVote ? MessageType.MsgRequestPreVoteResponse : MessageType.MsgRequestVoteResponse;
  const mayVote =
    raft.vote === message.from ||
    (raft.vote === NO_NODE && leaderOf(raft) === NO_NODE) ||
    (preVote && message.term > raft.term);
  const granted = mayVote && isElectable(raft, message);
  emitTrace(raft, {
    type: granted ? "voteGranted" : "voteRefused",
    to: message.from,
    term: message.term,
    preVote,
  });
  if (granted) {
    // A granted pre-vote carries the requested term, because the requester has not entered that term yet either.
    send(raft, newMessage(responseType, message.from, { term: message.term }));
    if (!preVote) {
      raft.electionElapsed = 0;
      raft.vote = message.from;
    }
    return true;
  }
  const { index: commit, term: commitTerm } = raft.log.commitInfo();
  send(raft, newMessage(responseType, message.from, { term: raft.term, reject: true, commit, commitTerm }));
  maybeCommitByVote(raft, message);
  return false;
}

/**
 * Whether the candidate's log is at least as up to date as ours and, unless it is strictly ahead, its priority is not lower.
 * raft-rs compares only the index there, so two survivors with logs of equal length can reject each other forever.
 */
function isElectable(raft: RaftState, message: Message): boolean {
  const { log, settings } = raft;
  if (!log.isUpToDate(message.index, message.logTerm)) return false;
  const isAhead = message.logTerm > log.lastTerm() || message.index > log.lastIndex();
  return isAhead || settings.priority <= priorityOf(message);
}

/** Whether the candidate has the same log and the same priority as this node. */
export function isEqualCandidate({ log, settings }: RaftState, message: Message): boolean {
  const isSameLog = message.logTerm === log.lastTerm() && message.index === log.lastIndex();
  return isSameLog && settings.priority === priorityOf(message);
}

/** raft-rs: `get_priority`. A foreign member may set only the unsigned field. */
function priorityOf(message: Message): bigint {
  return message.priority !== 0n ? message.priority : message.deprecatedPriority;
}

/**
 * Learns the commit index from a vote request or rejection. This unblocks a node that is needed for every quorum but has missed
 * the commit of a membership change, which no other node can notify it of (etcd-io/etcd#12359).
 */
function maybeCommitByVote(raft: RaftState, message: Message): void {
  const { commit, commitTerm } = message;
  if (raft.role.kind === "leader") return;
  const before = raft.log.committed;
  if (!raft.log.maybeCommit(commit, commitTerm)) return;
  emitTrace(raft, { type: "committed", index: commit });
  if (raft.role.kind === "follower") return;
  const found = raft.log.hasConfChange(before + 1n, commit + 1n, raft.settings.maxCommittedSizePerReady, {
    canAsync: false,
    purpose: "commitByVote",
  });
  // This campaign is counting votes with an outdated membership.
  if (found) becomeFollower(raft, raft.term, NO_NODE);
}
