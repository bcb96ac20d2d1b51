// Restores and requests snapshots on a follower that cannot catch up from the leader's log (paper §7).

import { type ConfState, type Message, MessageType, type Snapshot } from "../../../../gen/eraftpb_pb.js";
import { requireMembership, restore as restoreConf } from "../../confchange/restore.js";
import { ConfChangeError, InvariantViolation } from "../../errors.js";
import { copySnapshot, newConfState, newMessage, snapshotPosition } from "../../messages.js";
import type { TraceEvent } from "../../trace.js";
import { ACCEPTED, dropped, NO_NODE, type NodeId, type StepOutcome } from "../../types.js";
import { refreshPromotable } from "../membership/membership.js";
import { send } from "../outbox.js";
import { becomeFollower } from "../roles.js";
import { emitTrace, leaderOf, type RaftState } from "../state.js";

type IgnoredBecause = Extract<TraceEvent, { type: "snapshotIgnored" }>["because"];

/** Handles a snapshot from the leader, and responds as to an append. raft-rs: `handle_snapshot`. */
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

/**
 * Restores a snapshot unless it is stale or unusable. raft-rs: `restore`.
 * @returns whether the snapshot replaces this node's log.
 */
export function restore(raft: RaftState, received: Snapshot): boolean {
  const { log } = raft;
  const { index, term } = snapshotPosition(received);
  const confState = received.metadata?.confState ?? newConfState();
  // The term of a leader's snapshot is never higher here, but that of the embedder's may be.
  const isFollower = raft.role.kind === "follower" || term > raft.term;
  const ignore = (because: IgnoredBecause): false => {
    emitTrace(raft, { type: "snapshotIgnored", index, because });
    return false;
  };
  // An equal index is accepted, because this node may have requested a snapshot of exactly what it has.
  if (index < log.committed) return ignore("behindCommit");
  if (!isFollower) return ignore("notAFollower");
  const members = [...confState.voters, ...confState.learners, ...confState.votersOutgoing];
  if (!members.includes(raft.id)) return ignore("notAMember");
  // A snapshot that was already in flight before the request ends before this log does. Restoring it, as raft-rs does, would drop
  // acknowledged entries.
  const wasAskedFor = raft.pendingRequestSnapshot !== 0n && index >= raft.pendingRequestSnapshot;
  if (!wasAskedFor && log.matchTerm(index, term)) {
    // The log already has every entry that the snapshot covers, so only advance the commit index.
    log.commitTo(index);
    return ignore("alreadyInLog");
  }
  if (!isMembership(confState)) return ignore("malformedMembership");
  if (term > raft.term) becomeFollower(raft, term, NO_NODE);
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

/** Validates first, so that a peer's invalid membership cannot leave this node half updated. */
function isMembership(confState: ConfState): boolean {
  try {
    requireMembership(confState);
    return true;
  } catch (error) {
    if (error instanceof ConfChangeError) return false;
    throw error;
  }
}

/**
 * Marks the state machine as lost. The log then counts as restoring, so the node lets others campaign first and declines
 * leadership transfers.
 */
export function loseState(raft: RaftState): void {
  raft.log.applied = 0n;
  raft.needsSnapshot = true;
}

/**
 * Requests a snapshot at or beyond the end of this log, because the state machine is damaged or lost. The node accepts no entries
 * until it arrives. raft-rs: `request_snapshot`.
 */
export function requestSnapshot(raft: RaftState): StepOutcome {
  const { log } = raft;
  const leader = leaderOf(raft);
  const canRequest =
    raft.role.kind === "follower" &&
    leader !== NO_NODE &&
    log.unstable.snapshot === undefined &&
    raft.pendingRequestSnapshot === 0n &&
    // Only then is the leader's log certain to reach as far as this one.
    log.lastTerm() === raft.term;
  if (!canRequest) return dropped("requestSnapshotDropped");
  raft.pendingRequestSnapshot = log.lastIndex();
  raft.wantsSnapshot = false;
  sendSnapshotRequestWhenCommitted(raft, leader);
  return ACCEPTED;
}

/**
 * Makes this node request a snapshot instead of appending. It follows `leader` first, because a later change of term would cancel
 * the request.
 */
export function distrustLog(raft: RaftState, term: bigint, leader: NodeId): void {
  if (term < raft.term) return;
  if (term > raft.term || raft.role.kind !== "follower") becomeFollower(raft, term, leader);
  raft.pendingRequestSnapshot = raft.log.lastIndex();
}

/**
 * Sends the snapshot request once the requested index is committed. A snapshot cannot cover uncommitted entries, and a raft-rs
 * leader treats the request as a rejection. If it needed this node's acknowledgement to commit that far, the group would stall
 * forever.
 * @returns whether the request was sent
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
