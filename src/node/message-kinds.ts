// Kinds of Raft messages that the runtime treats alike.

import { newMessage } from "../core/messages.js";
import type { NodeId, Term } from "../core/types.js";
import { type Message, MessageType } from "../gen/eraftpb_pb.js";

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

/** Builds a message that announces a term and promises nothing. */
export function termNotice(from: NodeId, to: NodeId, term: Term): Message {
  return newMessage(MessageType.MsgRequestVoteResponse, to, { from, term, reject: true });
}
