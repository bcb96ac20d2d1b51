// A follower whose log the leader cannot mend takes over a snapshot (paper §7), or asks for one.

import { type ConfState, type Message, MessageType, type Snapshot } from "../../../gen/eraftpb_pb.js";
import { restore as restoreConf } from "../../confchange/restore.js";
import { ConfChangeError, InvariantViolation } from "../../errors.js";
import { copySnapshot, newConfState, newMessage, snapshotPosition } from "../../messages.js";
import { ProgressTracker } from "../../tracker/progress-tracker.js";
import { ACCEPTED, dropped, NO_NODE, type NodeId, type StepOutcome } from "../../types.js";
import { refreshPromotable } from "../membership/membership.js";
import { send } from "../outbox.js";
import { becomeFollower } from "../roles.js";
import { emitTrace, leaderOf, type RaftState } from "../state.js";

/** Follower: the leader has sent a snapshot. Answered like an append. raft-rs: `handle_snapshot`. */
export function handleSnapshot(raft: RaftState, message: Message): StepOutcome {
  const { snapshot } = message;
  if (snapshot === undefined)
    throw new InvariantViolation("a snapshot message without a snapshot was accepted");
  const response = newMessage(MessageType.MsgAppendResponse, message.from);
  response.index = restore(raft, snapshot) ? raft.log.lastIndex() : raft.log.committed;
  response.commit = raft.log.committed;
  send(raft, response);
  return ACCEPTED;
}

/** @returns whether the snapshot is to replace this node's log. raft-rs: `restore`. */
export function restore(raft: RaftState, received: Snapshot): boolean {
  const { log } = raft;
  const { index, term } = snapshotPosition(received);
  const confState = received.metadata?.confState ?? newConfState();
  // Equality passes: this node may have asked for a snapshot of just what it has.
  if (index < log.committed) {
    emitTrace(raft, { type: "snapshotIgnored", index, because: "behindCommit" });
    return false;
  }
  if (raft.role.kind !== "follower") {
    emitTrace(raft, { type: "snapshotIgnored", index, because: "notAFollower" });
    return false;
  }
  const members = [...confState.voters, ...confState.learners, ...confState.votersOutgoing];
  if (!members.includes(raft.id)) {
    emitTrace(raft, { type: "snapshotIgnored", index, because: "notAMember" });
    return false;
  }
  // One that was under way before the request ends before this log does: taking it would drop acknowledged entries.
  // raft-rs does.
  const wasAskedFor = raft.pendingRequestSnapshot !== 0n && index >= raft.pendingRequestSnapshot;
  if (!wasAskedFor && log.matchTerm(index, term)) {
    // The log holds all that the snapshot stands for; only the news that it is committed is of use.
    log.commitTo(index);
    emitTrace(raft, { type: "snapshotIgnored", index, because: "alreadyInLog" });
    return false;
  }
  if (!isMembership(confState)) {
    emitTrace(raft, { type: "snapshotIgnored", index, because: "malformedMembership" });
    return false;
  }
  log.restore(copySnapshot(received));
  raft.tracker.clear();
  restoreConf(raft.tracker, log.lastIndex() + 1n, confState);
  refreshPromotable(raft);
  raft.pendingRequestSnapshot = 0n;
  raft.wantsSnapshot = false;
  raft.needsSnapshot = false;
  emitTrace(raft, { type: "snapshotRestored", index, term });
  return true;
}

/** Tried out beside the real tracker: a peer's mistake must not leave this node half changed. */
function isMembership(confState: ConfState): boolean {
  try {
    restoreConf(new ProgressTracker(1, 1), 1n, confState);
    return true;
  } catch (error) {
    if (error instanceof ConfChangeError) return false;
    throw error;
  }
}

/** From here on the log counts as restoring, so the node lets others campaign first and declines leadership transfers. */
export function loseState(raft: RaftState): void {
  raft.log.applied = 0n;
  raft.needsSnapshot = true;
}

/**
 * Asks the leader for a snapshot at or beyond the end of this log, because the state machine is damaged or lost.
 * Until it comes, no entries are taken. raft-rs: `request_snapshot`.
 */
export function requestSnapshot(raft: RaftState): StepOutcome {
  const { log } = raft;
  const leader = leaderOf(raft);
  const canRequest =
    raft.role.kind === "follower" &&
    leader !== NO_NODE &&
    log.unstable.snapshot === undefined &&
    raft.pendingRequestSnapshot === 0n &&
    // Only then does the leader's log surely reach as far.
    log.lastTerm() === raft.term;
  if (!canRequest) return dropped("requestSnapshotDropped");
  raft.pendingRequestSnapshot = log.lastIndex();
  raft.wantsSnapshot = false;
  sendSnapshotRequestWhenCommitted(raft, leader);
  return ACCEPTED;
}

/** Follows `leader` at once, because a change of term would cancel the request. */
export function distrustLog(raft: RaftState, term: bigint, leader: NodeId): void {
  if (term < raft.term) return;
  if (term > raft.term || raft.role.kind !== "follower") becomeFollower(raft, term, leader);
  raft.pendingRequestSnapshot = raft.log.lastIndex();
}

/**
 * No snapshot can be made of what is not committed, and a raft-rs leader takes the request for a refusal: if it needs this
 * node's word to commit that far, the group would stand still for ever.
 * @returns whether it was sent
 */
export function sendSnapshotRequestWhenCommitted(raft: RaftState, leader: NodeId): boolean {
  const { log } = raft;
  if (log.committed < raft.pendingRequestSnapshot) return false;
  send(
    raft,
    newMessage(MessageType.MsgAppendResponse, leader, {
      index: log.committed,
      reject: true,
      rejectHint: log.lastIndex(),
      logTerm: log.lastTerm(),
      requestSnapshot: raft.pendingRequestSnapshot,
      commit: log.committed,
    }),
  );
  return true;
}
