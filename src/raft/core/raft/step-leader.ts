// Dispatches messages by type on a leader.

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import { assertNever } from "../errors.js";
import { ACCEPTED, dropped, type StepOutcome } from "../types.js";
import { checkQuorum } from "./election/quorum-check.js";
import { handleTransferLeader } from "./election/transfer.js";
import { handleReadIndex } from "./reads/read-index.js";
import {
  handleAppendResponse,
  handleHeartbeatResponse,
  handleSnapshotStatus,
  handleUnreachable,
  withProgress,
} from "./replication/acknowledgement.js";
import { handleProposal } from "./replication/proposal.js";
import { broadcastHeartbeat } from "./replication/replication.js";
import { emitTrace, type LeaderRole, type RaftState } from "./state.js";

export function stepLeader(raft: RaftState, leader: LeaderRole, message: Message): StepOutcome {
  switch (message.msgType) {
    case MessageType.MsgBeat:
      broadcastHeartbeat(raft, leader);
      return ACCEPTED;
    case MessageType.MsgCheckQuorum:
      checkQuorum(raft);
      return ACCEPTED;
    case MessageType.MsgPropose:
      return handleProposal(raft, leader, message);
    case MessageType.MsgReadIndex:
      return handleReadIndex(raft, leader, message);
    case MessageType.MsgAppendResponse:
      return withProgress(raft, leader, message, handleAppendResponse);
    case MessageType.MsgHeartbeatResponse:
      return withProgress(raft, leader, message, handleHeartbeatResponse);
    case MessageType.MsgSnapStatus:
      return withProgress(raft, leader, message, handleSnapshotStatus);
    case MessageType.MsgUnreachable:
      return withProgress(raft, leader, message, handleUnreachable);
    case MessageType.MsgTransferLeader:
      return handleTransferLeader(raft, leader, message);
    case MessageType.MsgAppend:
    case MessageType.MsgHeartbeat:
    case MessageType.MsgSnapshot:
      // The message has our term, so its sender claims to lead the term that this node won.
      emitTrace(raft, { type: "secondLeader", from: message.from, term: message.term });
      return dropped(
        "invalidMessage",
        `node ${message.from} claims to lead term ${raft.term}, which this node leads`,
      );
    case MessageType.MsgHup:
    case MessageType.MsgRequestVote:
    case MessageType.MsgRequestPreVote:
    // Late responses to an election that is already decided.
    case MessageType.MsgRequestVoteResponse:
    case MessageType.MsgRequestPreVoteResponse:
    // Meant for a follower.
    case MessageType.MsgTimeoutNow:
    case MessageType.MsgReadIndexResp:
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
