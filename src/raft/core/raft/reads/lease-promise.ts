// A follower that responds to its leader promises to elect no other for an election timeout (thesis §6.4.1). A leader's lease relies
// on that promise. These are the rules that keep it, in the core and in the runtime.

import { type Message, MessageType } from "../../../../gen/eraftpb_pb.js";
import { isResponse } from "../../input/message-rules.js";
import { NO_NODE } from "../../types.js";
import { isTransferCampaign } from "../election/election.js";
import { leaderOf, type RaftState } from "../state.js";

/** Whether this node has heard from a leader within an election timeout, and so will not help to depose it. */
export function isInLease(raft: RaftState): boolean {
  const { checkQuorum, electionTick } = raft.settings;
  return checkQuorum && leaderOf(raft) !== NO_NODE && raft.electionElapsed < electionTick;
}

/** A response of a later term would make a follower forget its leader, and then vote although the lease still lasts. */
export function endsPromiseEarly(raft: RaftState, { msgType, term }: Message): boolean {
  return term > raft.term && isResponse(msgType) && raft.role.kind === "follower" && isInLease(raft);
}

/**
 * Whether the message asks for a vote that could replace a leader with a lease. A node that has just started ignores those, because it
 * may have made a promise before. Its own term cannot rule that out, as it responds to a heartbeat before that term is stored.
 *
 * Every log begins in term 1, and a leader serves reads only once a majority has an entry of its own term. So a candidate without a
 * later entry, as in a group's first election, cannot win against it. Before a transfer, the leader has given up its lease.
 */
export function threatensLease(message: Message): boolean {
  const { msgType, logTerm } = message;
  const asksForVote = msgType === MessageType.MsgRequestVote || msgType === MessageType.MsgRequestPreVote;
  return asksForVote && logTerm > 1n && !isTransferCampaign(message);
}
