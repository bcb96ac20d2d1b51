// How a follower handles its leader's appends and heartbeats (paper §5.3).

import { type Message, MessageType } from "../../../../gen/eraftpb_pb.js";
import { newMessage } from "../../messages.js";
import { ACCEPTED, type LogIndex, minOf, type NodeId, type StepOutcome } from "../../types.js";
import { send } from "../outbox.js";
import { emitTrace, type FollowerRole, type RaftState } from "../state.js";
import { requestSnapshot, sendSnapshotRequestWhenCommitted } from "./snapshot-restore.js";

/** Records the leader of this term and resets the election timer. */
export function recordLeaderContact(raft: RaftState, follower: FollowerRole, leader: NodeId): void {
  raft.electionElapsed = 0;
  raft.earlyElection = undefined;
  follower.leader = leader;
  if (follower.heldPreVote !== undefined) follower.heldPreVote = undefined;
}

/** raft-rs: `handle_append_entries`. */
export function handleAppendEntries(raft: RaftState, message: Message): StepOutcome {
  const { log } = raft;
  const response = newMessage(MessageType.MsgAppendResponse, message.from);
  if (raft.pendingRequestSnapshot !== 0n) {
    // Append nothing, so that the request can be satisfied. The log ends in this term, so the leader has all of it.
    advanceCommit(raft, minOf(message.commit, log.lastIndex()));
    if (sendSnapshotRequestWhenCommitted(raft, message.from)) return ACCEPTED;
    response.index = log.lastIndex();
    response.commit = log.committed;
    send(raft, response);
    return ACCEPTED;
  }
  if (message.index < log.committed) {
    // Committed entries match every leader's log, so report the commit index as matched.
    response.index = log.committed;
    response.commit = log.committed;
    send(raft, response);
    return ACCEPTED;
  }
  const committedBefore = log.committed;
  const previous = { index: message.index, term: message.logTerm };
  const lastMatched = log.maybeAppend(previous, message.commit, message.entries);
  if (lastMatched === undefined) {
    const hint = log.findConflictByTerm(minOf(message.index, log.lastIndex()), message.logTerm);
    response.reject = true;
    response.index = message.index;
    response.rejectHint = hint.index;
    response.logTerm = hint.term ?? 0n;
  } else {
    response.index = lastMatched;
    if (log.committed > committedBefore) emitTrace(raft, { type: "committed", index: log.committed });
  }
  response.commit = log.committed;
  send(raft, response);
  if (raft.wantsSnapshot) requestSnapshot(raft);
  return ACCEPTED;
}

/** raft-rs: `handle_heartbeat`. */
export function handleHeartbeat(raft: RaftState, message: Message): StepOutcome {
  advanceCommit(raft, message.commit);
  if (raft.pendingRequestSnapshot !== 0n && sendSnapshotRequestWhenCommitted(raft, message.from)) {
    return ACCEPTED;
  }
  const response = newMessage(MessageType.MsgHeartbeatResponse, message.from);
  response.context = message.context;
  response.commit = raft.log.committed;
  send(raft, response);
  if (raft.needsSnapshot) requestSnapshot(raft);
  return ACCEPTED;
}

function advanceCommit(raft: RaftState, index: LogIndex): void {
  const committedBefore = raft.log.committed;
  raft.log.commitTo(index);
  if (raft.log.committed > committedBefore) emitTrace(raft, { type: "committed", index: raft.log.committed });
}
