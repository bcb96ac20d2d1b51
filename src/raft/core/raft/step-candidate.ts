// Dispatches messages by type on a candidate or pre-candidate.

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import { assertNever } from "../errors.js";
import { ACCEPTED, dropped, type StepOutcome } from "../types.js";
import { handleVoteResponse } from "./election/election.js";
import { handleAppendEntries, handleHeartbeat } from "./replication/append-handling.js";
import { drop } from "./replication/proposal.js";
import { handleSnapshot } from "./replication/snapshot-restore.js";
import { becomeFollower } from "./roles.js";
import { type CandidateRole, emitTrace, type RaftState } from "./state.js";

export function stepCandidate(raft: RaftState, candidate: CandidateRole, message: Message): StepOutcome {
  switch (message.msgType) {
    case MessageType.MsgRequestVoteResponse:
    case MessageType.MsgRequestPreVoteResponse:
      return handleVoteResponse(raft, candidate, message);
    // Another node has won this term (paper §5.2).
    case MessageType.MsgAppend:
      becomeFollower(raft, message.term, message.from);
      return handleAppendEntries(raft, message);
    case MessageType.MsgHeartbeat:
      becomeFollower(raft, message.term, message.from);
      return handleHeartbeat(raft, message);
    case MessageType.MsgSnapshot:
      becomeFollower(raft, message.term, message.from);
      return handleSnapshot(raft, message);
    case MessageType.MsgPropose:
      return drop(raft, "noLeader");
    case MessageType.MsgReadIndex:
    case MessageType.MsgTransferLeader:
      return dropped("noLeader");
    case MessageType.MsgHup:
    case MessageType.MsgRequestVote:
    case MessageType.MsgRequestPreVote:
    // Only a leader handles these.
    case MessageType.MsgBeat:
    case MessageType.MsgCheckQuorum:
    case MessageType.MsgUnreachable:
    case MessageType.MsgSnapStatus:
    case MessageType.MsgAppendResponse:
    case MessageType.MsgHeartbeatResponse:
    // Already campaigning.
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
