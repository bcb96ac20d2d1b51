// An election that starts before the election timeout, because the embedder has evidence that the leader is gone.
//
// Only a node that has the evidence itself stops refusing votes, so a majority of the voters must have it. The voters get time slots
// to ask for pre-votes, in an order that they all derive alike, so that votes do not split.

import { type Message, MessageType } from "../../../../gen/eraftpb_pb.js";
import { ACCEPTED, NO_NODE, type NodeId, type StepOutcome } from "../../types.js";
import type { RaftState } from "../state.js";
import { isEqualCandidate, respondToVoteRequest, startElection } from "./election.js";

/** The first tick may follow at once, so a slot of two ticks lasts at least one whole tick. */
const SLOT_TICKS = 2;

/** See `RawNode.reportLeaderUnreachable`. */
export function leaderUnreachable(raft: RaftState, successors: readonly NodeId[]): void {
  const { role, settings } = raft;
  if (role.kind !== "follower" || role.leader === NO_NODE || settings.readOnlyOption === "leaseBased") return;
  const { heldPreVote } = role;
  // The election clock keeps running: if no early election succeeds, the usual one starts on time.
  role.leader = NO_NODE;
  role.heldPreVote = undefined;
  const place = successors.indexOf(raft.id);
  if (place >= 0) {
    raft.earlyElection = {
      ticksUntilSlot: place * SLOT_TICKS,
      roundTicks: successors.length * SLOT_TICKS,
      ticksLeft: settings.electionTick,
    };
  }
  if (heldPreVote !== undefined) handleVoteRequest(raft, heldPreVote);
  campaignIfDue(raft);
}

export function tickEarlyElection(raft: RaftState): boolean {
  const { earlyElection } = raft;
  if (earlyElection === undefined) return false;
  earlyElection.ticksUntilSlot -= 1;
  earlyElection.ticksLeft -= 1;
  if (earlyElection.ticksLeft === 0) raft.earlyElection = undefined;
  return campaignIfDue(raft);
}

/** Handles a vote or pre-vote request, in any role. */
export function handleVoteRequest(raft: RaftState, message: Message): StepOutcome {
  if (raft.earlyElection !== undefined && outranks(raft, message)) return ACCEPTED;
  const granted = respondToVoteRequest(raft, message);
  const { earlyElection } = raft;
  if (earlyElection === undefined) return ACCEPTED;
  if (granted) {
    // The candidate gets a whole slot to win.
    earlyElection.ticksUntilSlot = Math.max(earlyElection.ticksUntilSlot, SLOT_TICKS);
  } else if (message.msgType === MessageType.MsgRequestPreVote) {
    // This node is the better candidate, so it does not wait for that slot to pass.
    earlyElection.ticksUntilSlot -= SLOT_TICKS;
    campaignIfDue(raft);
  }
  return ACCEPTED;
}

/** On a slow network two slots overlap. If each pre-candidate granted the other's request, the vote would split, so the lower id wins. */
function outranks(raft: RaftState, message: Message): boolean {
  const isRival = raft.role.kind === "preCandidate" && message.msgType === MessageType.MsgRequestPreVote;
  return isRival && message.term > raft.term && raft.id < message.from && isEqualCandidate(raft, message);
}

function campaignIfDue(raft: RaftState): boolean {
  const { earlyElection } = raft;
  if (earlyElection === undefined || earlyElection.ticksUntilSlot > 0) return false;
  earlyElection.ticksUntilSlot = earlyElection.roundTicks;
  if (raft.defersElections || raft.log.isRestoring) return false;
  const { accepted } = startElection(raft, false);
  // Without pre-votes the node is a candidate now. Voters that had no evidence yet ignore it, so it keeps its next slot.
  if (raft.role.kind === "candidate") raft.earlyElection = earlyElection;
  return accepted;
}
