// Dispatches messages by type on a follower.

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import { assertNever } from "../errors.js";
import { ACCEPTED, type StepOutcome } from "../types.js";
import { startElection } from "./election/election.js";
import { forwardTransferLeader } from "./election/transfer.js";
import { forwardReadIndex, handleReadIndexResponse } from "./reads/read-index.js";
import { handleAppendEntries, handleHeartbeat, recordLeaderContact } from "./replication/append-handling.js";
import { forwardProposal } from "./replication/proposal.js";
import { handleSnapshot } from "./replication/snapshot-restore.js";
import { emitTrace, type FollowerRole, type RaftState } from "./state.js";

export function stepFollower(raft: RaftState, follower: FollowerRole, message: Message): StepOutcome {
  switch (message.msgType) {
    case MessageType.MsgAppend:
      recordLeaderContact(raft, follower, message.from);
      return handleAppendEntries(raft, message);
    case MessageType.MsgHeartbeat:
      recordLeaderContact(raft, follower, message.from);
      return handleHeartbeat(raft, message);
    case MessageType.MsgSnapshot:
      recordLeaderContact(raft, follower, message.from);
      return handleSnapshot(raft, message);
    case MessageType.MsgPropose:
      return forwardProposal(raft, follower, message);
    case MessageType.MsgReadIndex:
      return forwardReadIndex(raft, follower, message);
    case MessageType.MsgReadIndexResp:
      return handleReadIndexResponse(raft, message);
    case MessageType.MsgTransferLeader:
      return forwardTransferLeader(raft, follower, message);
    case MessageType.MsgTimeoutNow:
      return startElection(raft, true);
    case MessageType.MsgHup:
    case MessageType.MsgRequestVote:
    case MessageType.MsgRequestPreVote:
    // Responses to a campaign that this node has abandoned.
    case MessageType.MsgRequestVoteResponse:
    case MessageType.MsgRequestPreVoteResponse:
    // Only a leader handles these.
    case MessageType.MsgBeat:
    case MessageType.MsgCheckQuorum:
    case MessageType.MsgUnreachable:
    case MessageType.MsgSnapStatus:
    case MessageType.MsgAppendResponse:
    case MessageType.MsgHeartbeatResponse:
      emitTrace(raft, {
        type: "messageIgnored",
        msgType: message.msgType,
        from: message.from,
        reason: "notForThisRole",
      });
      return ACCEPTED;
    default:
      return assertNever(message.msgType);
  }
}
