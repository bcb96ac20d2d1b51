// Explains Raft messages in plain words.

import {
  decodeConfChange,
  type Entry,
  EntryType,
  type IgnoreReason,
  type Message,
  MessageType,
  type RawNode,
} from "../../../raft/core/index.js";
import { entriesOf } from "../story/entries.js";
import { text } from "../story/render.js";
import { quoted, type Remark } from "./remark.js";

/** Returns a short label for a message between nodes. */
export function nameOf({
  msgType,
  reject,
  entries,
}: Pick<Message, "msgType" | "reject" | "entries">): string {
  switch (msgType) {
    case MessageType.MsgRequestPreVote:
      return "Would you vote for me?";
    case MessageType.MsgRequestPreVoteResponse:
      return reject ? "I would not" : "I would";
    case MessageType.MsgRequestVote:
      return "Vote for me";
    case MessageType.MsgRequestVoteResponse:
      return reject ? "No vote" : "My vote";
    case MessageType.MsgAppend:
      return entries.length === 0 ? "Commit index" : "New entries";
    case MessageType.MsgAppendResponse:
      return reject ? "That does not fit my log" : "I have them";
    case MessageType.MsgHeartbeat:
      return "Heartbeat";
    case MessageType.MsgHeartbeatResponse:
      return "I am here";
    case MessageType.MsgSnapshot:
      return "Snapshot";
    case MessageType.MsgTimeoutNow:
      return "Take over";
    case MessageType.MsgPropose:
      return "Forwarded proposal";
    case MessageType.MsgReadIndex:
      return "Forwarded read";
    case MessageType.MsgReadIndexResp:
      return "You may read";
    case MessageType.MsgTransferLeader:
      return "Forwarded transfer";
    default:
      return MessageType[msgType];
  }
}

/**
 * Explains the arrival of a message.
 * @param receiver the node before it handles the message, or undefined if the message is lost
 */
export function explainArrival(message: Message, receiver: RawNode | undefined): Remark {
  const { from, to, entries } = message;
  const name = `“${nameOf(message)}”`;
  const plain = (words: string): Remark => ({ nodes: [to], words, weight: "plain" });
  const detail = (words: string): Remark => ({ nodes: [to], words, weight: "detail" });
  if (receiver === undefined) return detail(`${name} from node ${from} to {node} is lost.`);
  const { term } = receiver.raft;
  if (message.term !== 0n && message.term < term) {
    return isFromLeader(message)
      ? plain(
          `{Node} {rejects|reject} a message from node ${from}, the leader of term ${message.term}: {it is|they are} ` +
            `in term ${term} already.`,
        )
      : detail(`{Node} {gets|get} ${name} from node ${from}, which is from an earlier term.`);
  }
  switch (message.msgType) {
    case MessageType.MsgAppend: {
      if (entries.length === 0)
        return detail(`{Node} {receives|receive} the commit index from node ${from}.`);
      const what = `{Node} {gets|get} ${listed(entries)} from node ${from}`;
      const { log } = receiver.raft;
      const conflict = log.findConflict(entries);
      // Its response to the first copy may still be in flight.
      if (conflict === undefined) return detail(`${what} again, and {has|have} nothing to add.`);
      if (conflict > log.lastIndex() || !log.matchTerm(message.index, message.logTerm))
        return plain(`${what}.`);
      const replaced = entriesOf(receiver.raft).filter(({ index }) => index >= conflict);
      return plain(
        `${what}, replacing ${listed(replaced)}, which ${replaced.length === 1 ? "was" : "were"} never committed.`,
      );
    }
    case MessageType.MsgAppendResponse:
      if (message.requestSnapshot !== 0n) return plain(`Node ${from} asks {node} for a snapshot.`);
      return message.reject
        ? plain(
            `Node ${from} cannot add the entries: its log does not match at the preceding entry. {Node} retries with earlier entries.`,
          )
        : detail(`{Node} hears that node ${from} has everything up to entry ${message.index} on disk.`);
    case MessageType.MsgHeartbeat:
      return detail(`{Node} {hears|hear} from {its|their} leader, node ${from}, and {keeps|keep} waiting.`);
    case MessageType.MsgHeartbeatResponse:
      return detail(`{Node} hears that node ${from} is alive.`);
    default:
      return detail(`Node ${from} to {node}: ${name}.`);
  }
}

function listed(entries: readonly Entry[]): string {
  const what = entries.map((entry) => `${entry.index} ${contentOf(entry)}`);
  return `${entries.length === 1 ? "entry" : "entries"} ${what.join(", ")}`;
}

function contentOf({ entryType, data }: Entry): string {
  if (entryType === EntryType.EntryNormal) return data.length === 0 ? "(empty)" : quoted(text(data));
  const { changes } = decodeConfChange(entryType, data);
  return changes.length === 0 ? "(the end of a membership change)" : "(a membership change)";
}

function isFromLeader({ msgType }: Message): boolean {
  return (
    msgType === MessageType.MsgAppend ||
    msgType === MessageType.MsgHeartbeat ||
    msgType === MessageType.MsgSnapshot
  );
}

const IGNORED: Readonly<Record<Exclude<IgnoreReason, "leaderLease">, string>> = {
  staleTerm: "it is from an earlier term",
  notForThisRole: "it is no longer needed",
  unknownPeer: "it is not a member",
  otherPhase: "it is no longer needed",
  alreadyThere: "that node already leads, or is about to",
  malformed: "it is malformed",
  notAVoter: "only a voter can lead",
};

/**
 * Explains why a message was ignored.
 * @param cause the message itself, if it came from a peer
 */
export function explainIgnored(
  raft: RawNode["raft"],
  { msgType, from, reason }: Pick<Message, "msgType" | "from"> & { readonly reason: IgnoreReason },
  cause: Message | undefined,
): string {
  const why = reason === "leaderLease" ? explainLease(raft) : IGNORED[reason];
  // In this message, `from` is the transfer's target rather than the node that requested it.
  if (msgType === MessageType.MsgTransferLeader) {
    return `{Node} {does|do} not transfer leadership to node ${from}: ${why}.`;
  }
  const name = nameOf(cause?.msgType === msgType ? cause : { msgType, reject: false, entries: [] });
  return `{Node} {ignores|ignore} “${name}” from node ${from}: ${why}.`;
}

/** Explains why a node ignores a candidate without considering its request. */
function explainLease({ role }: RawNode["raft"]): string {
  if (role.kind === "leader") return "it is the leader";
  if (role.kind === "follower" && role.leader !== 0n) {
    return "{it has|they have} heard from {its|their} leader recently, and will not help to replace it";
  }
  return "{it has|they have} only just started, and a leader may still hold a lease that {it|they} granted";
}
