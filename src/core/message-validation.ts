// Validates incoming messages once, so that later code can rely on their fields.

import { type Message, MessageType } from "../gen/eraftpb_pb.js";
import { NO_NODE, type NodeId } from "./types.js";

/** Returns whether messages of this type are created and handled within one node. raft-rs: `is_local_msg`. */
export function isLocalMessage(msgType: MessageType): boolean {
  return (
    msgType === MessageType.MsgHup ||
    msgType === MessageType.MsgBeat ||
    msgType === MessageType.MsgUnreachable ||
    msgType === MessageType.MsgSnapStatus ||
    msgType === MessageType.MsgCheckQuorum
  );
}

/** Whether the type is a response, which is only valid from a node that this one may have sent a request to. */
export function isResponse(msgType: MessageType): boolean {
  return (
    msgType === MessageType.MsgAppendResponse ||
    msgType === MessageType.MsgRequestVoteResponse ||
    msgType === MessageType.MsgHeartbeatResponse ||
    msgType === MessageType.MsgRequestPreVoteResponse
  );
}

/** Whether a message has the sender and term that its type requires, and valid content. */
export function isWellFormed(self: NodeId, message: Message): boolean {
  return hasValidSender(self, message) && hasValidContent(message);
}

function hasValidSender(self: NodeId, { msgType, term, from }: Message): boolean {
  switch (msgType) {
    case MessageType.MsgPropose:
    case MessageType.MsgReadIndex:
      return term === 0n;
    case MessageType.MsgTransferLeader:
      // `from` names the transfer target, which may be this node.
      return term !== 0n;
    default:
      return term !== 0n && from !== NO_NODE && from !== self;
  }
}

function hasValidContent(message: Message): boolean {
  if (message.msgType === MessageType.MsgSnapshot) return message.snapshot?.metadata !== undefined;
  return message.msgType !== MessageType.MsgAppend || hasConsecutiveEntries(message);
}

/** Checks that an append's entries follow its index and that their terms never decrease. All later code relies on this. */
function hasConsecutiveEntries(message: Message): boolean {
  let { index, logTerm } = message;
  for (const entry of message.entries) {
    index += 1n;
    if (entry.index !== index || entry.term < logTerm || entry.term > message.term) return false;
    logTerm = entry.term;
  }
  return true;
}
