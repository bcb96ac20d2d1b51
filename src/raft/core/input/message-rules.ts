// The rules for a message that can be checked without a node's state. Later code relies on them, where raft-rs only assumes them.

import { EntryType, type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import { NO_NODE, type NodeId } from "../types.js";

/** A rule that a message breaks. */
export interface MessageDefect {
  readonly code: "malformed" | "unknownEnum" | "termMissing" | "wrongRecipient" | "wrongSender" | "localType";
  readonly detail: string;
}

/**
 * Who built a message. An `embedder` may omit the recipient, pass a request to any node and without a sender, and begin its log
 * in term 0. A `peer` of the runtime does none of that.
 */
export type MessageOrigin = "peer" | "embedder";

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

/** Whether a node forwards this type for another one. `from` remains the requester, or names the target of a transfer. */
export function isForwardable(msgType: MessageType): boolean {
  return hasNoTerm(msgType) || msgType === MessageType.MsgTransferLeader;
}

/** Whichever node leads when these requests arrive handles them. */
function hasNoTerm(msgType: MessageType): boolean {
  return msgType === MessageType.MsgPropose || msgType === MessageType.MsgReadIndex;
}

/** Returns the first rule that a message for the node `self` breaks, if any. */
export function findDefect(message: Message, self: NodeId, origin: MessageOrigin): MessageDefect | undefined {
  const isStrict = origin === "peer";
  return (
    checkTypes(message) ??
    checkAddresses(message, self, isStrict) ??
    checkTerm(message) ??
    checkContent(message, isStrict)
  );
}

function defect(code: MessageDefect["code"], { msgType }: Message, problem: string): MessageDefect {
  return { code, detail: `${MessageType[msgType]} ${problem}` };
}

function checkTypes(message: Message): MessageDefect | undefined {
  const { msgType } = message;
  if (MessageType[msgType] === undefined) {
    const detail = `unknown message type ${msgType}: the sender is newer than this node, or speaks another protocol`;
    return { code: "unknownEnum", detail };
  }
  if (isLocalMessage(msgType)) {
    return defect(
      "localType",
      message,
      "is local to a node and is never sent (an empty message decodes to MsgHup)",
    );
  }
  const unknown = message.entries.find(({ entryType }) => EntryType[entryType] === undefined);
  if (unknown === undefined) return undefined;
  const detail = `unknown entry type ${unknown.entryType} at index ${unknown.index}: the sender is newer than this node`;
  return { code: "unknownEnum", detail };
}

function checkAddresses(message: Message, self: NodeId, isStrict: boolean): MessageDefect | undefined {
  const { msgType, to, from } = message;
  if (!isStrict && isForwardable(msgType)) return undefined;
  if (to !== self && (isStrict || to !== NO_NODE)) {
    const problem = `is addressed to node ${to}, but this is node ${self}: check the addresses in the membership`;
    return defect("wrongRecipient", message, problem);
  }
  if (from === NO_NODE) return defect("wrongSender", message, "has no sender (from = 0)");
  if (from !== self || isForwardable(msgType)) return undefined;
  const problem = `is from this node itself (${self}): two nodes run with one id, or an address points back here`;
  return defect("wrongSender", message, problem);
}

/** The core takes a message without a term for a local one, and does not compare it with its own. */
function checkTerm(message: Message): MessageDefect | undefined {
  const { msgType, term, from } = message;
  if (hasNoTerm(msgType) === (term === 0n)) return undefined;
  return term === 0n
    ? defect("termMissing", message, `from node ${from} carries no term`)
    : defect("malformed", message, `carries term ${term}, but must have none`);
}

function checkContent(message: Message, isStrict: boolean): MessageDefect | undefined {
  const count = message.entries.length;
  switch (message.msgType) {
    case MessageType.MsgAppend:
      return checkAppendedEntries(message, isStrict);
    case MessageType.MsgPropose:
      return isStrict && count === 0 ? defect("malformed", message, "has no entries") : undefined;
    case MessageType.MsgReadIndex:
    case MessageType.MsgReadIndexResp:
      // The one entry holds the context of the read.
      if (count === 1 || !isStrict) return undefined;
      return defect("malformed", message, `has ${count} entries where one is expected`);
    default:
      if (isStrict && count > 0) return defect("malformed", message, "must not carry entries");
      return message.msgType === MessageType.MsgSnapshot ? checkSnapshot(message, isStrict) : undefined;
  }
}

function checkAppendedEntries(message: Message, isStrict: boolean): MessageDefect | undefined {
  let { index, logTerm } = message;
  for (const entry of message.entries) {
    index += 1n;
    if (entry.index !== index) {
      const problem = `after index ${message.index} has entry ${entry.index} where ${index} is expected`;
      return defect("malformed", message, problem);
    }
    if (entry.term < logTerm || entry.term > message.term || (isStrict && entry.term === 0n)) {
      const problem = `of term ${message.term} has entry ${index} of term ${entry.term} after one of term ${logTerm}`;
      return defect("malformed", message, problem);
    }
    logTerm = entry.term;
  }
  return undefined;
}

function checkSnapshot(message: Message, isStrict: boolean): MessageDefect | undefined {
  const metadata = message.snapshot?.metadata;
  if (metadata?.confState === undefined) {
    return defect("malformed", message, "carries no metadata, or metadata without a membership");
  }
  const { index, term } = metadata;
  if (index !== 0n && term <= message.term && !(isStrict && term === 0n)) return undefined;
  return defect("malformed", message, `of term ${message.term} covers index ${index} of term ${term}`);
}
