// Transfers leadership to a chosen voter (thesis §3.10).

import { type Message, MessageType } from "../../../../gen/eraftpb_pb.js";
import { newMessage } from "../../messages.js";
import { ACCEPTED, dropped, NO_NODE, type NodeId, type StepOutcome } from "../../types.js";
import { send } from "../outbox.js";
import { sendAppend } from "../replication/replication.js";
import { emitTrace, type FollowerRole, type LeaderRole, type RaftState } from "../state.js";

/** Starts a transfer to `message.from` on the leader. raft-rs: `handle_transfer_leader`. */
export function handleTransferLeader(raft: RaftState, leader: LeaderRole, message: Message): StepOutcome {
  const target = message.from;
  const progress = raft.tracker.get(target);
  if (progress === undefined || !raft.tracker.isVoter(target)) return ignore(raft, message, "notAVoter");
  // A repeated request for the same target does not extend the deadline.
  if (leader.transferTarget === target) return ignore(raft, message, "alreadyThere");
  abortTransfer(raft, leader);
  if (target === raft.id) return ignore(raft, message, "alreadyThere");
  raft.electionElapsed = 0;
  leader.transferTarget = target;
  emitTrace(raft, { type: "transferStarted", to: target });
  if (progress.matched === raft.log.lastIndex()) sendTimeoutNow(raft, leader, target);
  else sendAppend(raft, target);
  return ACCEPTED;
}

/** Notifies a target that has caught up that it should campaign immediately. */
export function sendTimeoutNow(raft: RaftState, leader: LeaderRole, target: NodeId): void {
  leader.leaseForfeited = true;
  send(raft, newMessage(MessageType.MsgTimeoutNow, target));
}

/** Aborts the transfer in progress, if any. */
export function abortTransfer(raft: RaftState, leader: LeaderRole): void {
  if (leader.transferTarget === undefined) return;
  emitTrace(raft, { type: "transferAborted", to: leader.transferTarget });
  leader.transferTarget = undefined;
}

/** Forwards a transfer request from a follower to its leader. */
export function forwardTransferLeader(
  raft: RaftState,
  follower: FollowerRole,
  message: Message,
): StepOutcome {
  if (follower.leader === NO_NODE) return dropped("noLeader");
  // Without a target, the forwarded message would look like a request to make this node the leader.
  if (message.from === NO_NODE) return ignore(raft, message, "notAVoter");
  send(raft, newMessage(MessageType.MsgTransferLeader, follower.leader, { from: message.from }));
  return ACCEPTED;
}

function ignore(raft: RaftState, message: Message, reason: "notAVoter" | "alreadyThere"): StepOutcome {
  emitTrace(raft, { type: "messageIgnored", msgType: message.msgType, from: message.from, reason });
  return reason === "notAVoter" ? dropped(reason) : ACCEPTED;
}
