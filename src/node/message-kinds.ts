// Kinds of Raft messages that the runtime treats alike.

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
