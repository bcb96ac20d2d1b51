// Kinds of Raft messages that the runtime treats alike.

import { type Message, MessageType } from "../../gen/eraftpb_pb.js";
import { newMessage } from "../core/messages.js";
import type { NodeId, Term } from "../core/types.js";
import { confirmsRead } from "./signals.js";

export function asksForVote({ msgType }: Message): boolean {
  return msgType === MessageType.MsgRequestVote || msgType === MessageType.MsgRequestPreVote;
}

export function isLeaderMessage({ msgType }: Message): boolean {
  return (
    msgType === MessageType.MsgHeartbeat ||
    msgType === MessageType.MsgAppend ||
    msgType === MessageType.MsgSnapshot
  );
}

/** Whether the message is a step of a write or a read that goes well. */
export function isRoutine(message: Message): boolean {
  switch (message.msgType) {
    case MessageType.MsgAppend:
    case MessageType.MsgReadIndex:
    case MessageType.MsgReadIndexResp:
      return true;
    case MessageType.MsgAppendResponse:
      return !message.reject;
    case MessageType.MsgHeartbeat:
    case MessageType.MsgHeartbeatResponse:
      return confirmsRead(message);
    default:
      return false;
  }
}

/** Builds a message that announces a term and promises nothing. */
export function termNotice(from: NodeId, to: NodeId, term: Term): Message {
  return newMessage(MessageType.MsgRequestVoteResponse, to, { from, term, reject: true });
}
