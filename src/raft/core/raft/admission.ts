// Decides whether a node may handle a message, before the message changes its term or anything else.

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import { CommitBeyondLog } from "../errors.js";
import { findDefect, isResponse } from "../input/message-rules.js";
import { dropped, type StepOutcome } from "../types.js";
import { emitTrace, type RaftState } from "./state.js";

/**
 * Returns the refusal of a message, or undefined if the node may handle it.
 * @throws CommitBeyondLog if the message shows that this node has lost entries.
 */
export function refusalOf(raft: RaftState, message: Message): StepOutcome | undefined {
  const { msgType, from } = message;
  if (isResponse(msgType) && raft.tracker.get(from) === undefined) return dropped("unknownPeer");
  const defect = findDefect(message, raft.id, "embedder");
  if (defect?.code === "localType") return dropped("localMessage");
  const detail = defect?.detail ?? checkAcknowledgement(raft, message);
  if (detail !== undefined) {
    emitTrace(raft, { type: "messageIgnored", msgType, from, reason: "malformed" });
    return dropped("invalidMessage", detail);
  }
  if (
    msgType === MessageType.MsgHeartbeat &&
    message.commit > raft.log.committed &&
    isFromLeader(raft, message)
  ) {
    const lastIndex = raft.log.lastIndex();
    // A heartbeat never commits more than the follower has acknowledged to its sender.
    if (message.commit > lastIndex) throw new CommitBeyondLog(message.commit, lastIndex);
  }
  return undefined;
}

function isFromLeader(raft: RaftState, { term }: Message): boolean {
  return term > raft.term || (term === raft.term && raft.role.kind !== "leader");
}

/** The leader would count the peer for entries that it appends later, and commit them without a majority. */
function checkAcknowledgement(raft: RaftState, message: Message): string | undefined {
  const { log, role } = raft;
  if (message.msgType !== MessageType.MsgAppendResponse || message.reject || role.kind !== "leader")
    return undefined;
  const { index, term, from } = message;
  if (index <= log.persisted || index <= log.lastIndex() || term !== raft.term) return undefined;
  return `node ${from} acknowledges entry ${index}, but the leader's log ends at ${log.lastIndex()}`;
}
