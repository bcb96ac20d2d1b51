// Updates a leader's view of its peers from their responses and from the transport's reports.

import type { Message } from "../../../../gen/eraftpb_pb.js";
import type { Progress } from "../../tracker/progress.js";
import { ACCEPTED, type NodeId, type StepOutcome } from "../../types.js";
import { sendTimeoutNow } from "../election/transfer.js";
import { confirmReads } from "../reads/read-index.js";
import { emitTrace, type LeaderRole, type RaftState } from "../state.js";
import { maybeCommit } from "./commit.js";
import {
  broadcastAppend,
  repeatProbeWithoutEntries,
  sendAppend,
  sendAppendAggressively,
  shouldBroadcastCommit,
} from "./replication.js";

/** Handles a message about one tracked peer. */
type ProgressHandler = (
  raft: RaftState,
  leader: LeaderRole,
  progress: Progress,
  message: Message,
) => StepOutcome;

/** Calls `handle` with the sender's progress. Ignores a response from a node that is not a member. */
export function withProgress(
  raft: RaftState,
  leader: LeaderRole,
  message: Message,
  handle: ProgressHandler,
): StepOutcome {
  const progress = raft.tracker.get(message.from);
  if (progress !== undefined) return handle(raft, leader, progress, message);
  emitTrace(raft, {
    type: "messageIgnored",
    msgType: message.msgType,
    from: message.from,
    reason: "unknownPeer",
  });
  return ACCEPTED;
}

/**
 * Handles a peer's acknowledgement of an append or snapshot, its rejection, or its request for a snapshot. raft-rs:
 * `handle_append_response`.
 */
export function handleAppendResponse(
  raft: RaftState,
  leader: LeaderRole,
  progress: Progress,
  message: Message,
): StepOutcome {
  const { from } = message;
  progress.recentActive = true;
  progress.updateCommitted(message.commit);
  if (message.reject) {
    if (message.requestSnapshot !== 0n) recordMatchOfSnapshotRequest(raft, leader, progress, message);
    handleRejection(raft, progress, message);
    return ACCEPTED;
  }
  const wasPaused = progress.isPaused();
  const provesMatch = message.index === progress.matched && progress.state === "Probe";
  // A caught-up peer that was reported unreachable acknowledges nothing new, but its response still ends the probe.
  if (!progress.maybeUpdate(message.index) && !provesMatch) return ACCEPTED;
  advanceProgressState(raft, progress, message);
  if (maybeCommit(raft, leader)) {
    if (shouldBroadcastCommit(raft, leader)) broadcastAppend(raft);
  } else if (wasPaused) {
    sendAppend(raft, from);
  }
  sendAppendAggressively(raft, from);
  if (leader.transferTarget === from && progress.matched === raft.log.lastIndex()) {
    sendTimeoutNow(raft, leader, from);
  }
  return ACCEPTED;
}

function advanceProgressState(raft: RaftState, progress: Progress, message: Message): void {
  switch (progress.state) {
    case "Probe":
      progress.becomeReplicate();
      return;
    case "Snapshot":
      // Any snapshot from which the log can continue is enough, whichever node sent it.
      if (progress.matched + 1n >= raft.log.firstIndex()) {
        if (progress.matched >= progress.pendingRequestSnapshot) progress.pendingRequestSnapshot = 0n;
        progress.becomeReplicate();
      }
      return;
    case "Replicate":
      progress.inflights.freeTo(message.index);
      return;
  }
}

/**
 * Handles a peer whose log lacks the entry before the append. Its hint is the last index at which its term is not above ours. The
 * logs can next agree where our term is not above the hinted one, so each probe skips a whole term (raft-rs: fast log rejection).
 */
function handleRejection(raft: RaftState, progress: Progress, message: Message): void {
  const nextProbe =
    message.logTerm > 0n
      ? raft.log.findConflictByTerm(message.rejectHint, message.logTerm).index
      : message.rejectHint;
  if (!progress.maybeDecrTo(message.index, nextProbe, message.requestSnapshot)) return;
  if (progress.state === "Replicate") progress.becomeProbe();
  sendAppend(raft, message.from);
}

/**
 * A peer that requests a snapshot accepts no appends, but it reports its last entry. If our log has that entry, everything up to
 * it counts as matched. Otherwise a group that needs the peer for its quorum could never commit, and so could never take the
 * snapshot that the peer is waiting for. raft-rs stalls in this case.
 */
function recordMatchOfSnapshotRequest(
  raft: RaftState,
  leader: LeaderRole,
  progress: Progress,
  message: Message,
): void {
  if (!raft.log.matchTerm(message.rejectHint, message.logTerm)) return;
  if (!progress.maybeUpdate(message.rejectHint)) return;
  progress.inflights.freeTo(message.rejectHint);
  if (maybeCommit(raft, leader)) broadcastAppend(raft);
}

/** Marks the peer as active, resumes replication to it and confirms reads. raft-rs: `handle_heartbeat_response`. */
export function handleHeartbeatResponse(
  raft: RaftState,
  leader: LeaderRole,
  progress: Progress,
  message: Message,
): StepOutcome {
  progress.recentActive = true;
  progress.updateCommitted(message.commit);
  resumeReplication(raft, message.from, progress);
  confirmReads(raft, leader, message);
  return ACCEPTED;
}

function resumeReplication(raft: RaftState, to: NodeId, progress: Progress): void {
  if (raft.settings.emptyProbeRetries && repeatProbeWithoutEntries(raft, to, progress)) return;
  progress.resume();
  const lacksSomething = progress.matched < raft.log.lastIndex() || progress.pendingRequestSnapshot !== 0n;
  if (lacksSomething || progress.state === "Probe") sendAppend(raft, to);
}

/** Handles the transport's report on a snapshot transfer. raft-rs: `handle_snapshot_status`. */
export function handleSnapshotStatus(
  _raft: RaftState,
  _leader: LeaderRole,
  progress: Progress,
  message: Message,
): StepOutcome {
  if (progress.state !== "Snapshot") return ACCEPTED;
  if (message.reject) progress.snapshotFailure();
  progress.becomeProbe();
  // After a success, wait for the acknowledgement. After a failure, wait for a heartbeat response before retrying.
  progress.pause();
  progress.pendingRequestSnapshot = 0n;
  return ACCEPTED;
}

/** Handles a failed delivery: appends that were sent optimistically are probably lost. raft-rs: `handle_unreachable`. */
export function handleUnreachable(
  _raft: RaftState,
  _leader: LeaderRole,
  progress: Progress,
  _message: Message,
): StepOutcome {
  if (progress.state === "Replicate") progress.becomeProbe();
  return ACCEPTED;
}
