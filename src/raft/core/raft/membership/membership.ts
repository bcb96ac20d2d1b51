// Changes to the group's members and their roles (paper §6, thesis §4). A change takes effect when it is applied.

import type { ConfChangeV2, ConfState } from "../../../../gen/eraftpb_pb.js";
import { type ChangedConfig, enterJoint, leaveJoint, simple } from "../../confchange/changer.js";
import { enterJointMode, leavesJoint } from "../../confchange/conf-change.js";
import type { ProgressTracker } from "../../tracker/progress-tracker.js";
import { type LogIndex, maxOf, NO_NODE } from "../../types.js";
import { abortTransfer } from "../election/transfer.js";
import { releaseConfirmedReads } from "../reads/read-index.js";
import { maybeCommit } from "../replication/commit.js";
import { broadcastAppend, broadcastEntries } from "../replication/replication.js";
import { becomeFollower } from "../roles.js";
import { emitTrace, type RaftState } from "../state.js";

/**
 * Applies a membership change. raft-rs: `apply_conf_change`.
 * @throws ConfChangeError when the change is invalid for the current membership, which is left unchanged.
 */
export function applyConfChange(raft: RaftState, change: ConfChangeV2): ConfState {
  // Start at the last entry, not after it, so that a rejection of the first append reveals where the new peer's log ends.
  changeTracker(raft.tracker, change, maxOf(raft.log.lastIndex(), 1n));
  return postConfChange(raft);
}

/** @param nextIdx the next index of new members */
export function changeTracker(tracker: ProgressTracker, change: ConfChangeV2, nextIdx: LogIndex): void {
  const { conf, changes } = planChange(tracker, change);
  tracker.applyConf(conf, changes, nextIdx);
}

function planChange(tracker: ProgressTracker, change: ConfChangeV2): ChangedConfig {
  if (leavesJoint(change)) return leaveJoint(tracker);
  const mode = enterJointMode(change);
  switch (mode) {
    case "simple":
      return simple(tracker, change.changes);
    case "auto":
    case "manual":
      return enterJoint(tracker, mode === "auto", change.changes);
  }
}

export function refreshPromotable(raft: RaftState): void {
  raft.promotable = raft.tracker.isVoter(raft.id);
}

/** Updates this node's role and replication after a membership change. raft-rs: `post_conf_change`. */
function postConfChange(raft: RaftState): ConfState {
  refreshPromotable(raft);
  const confState = raft.tracker.toConfState();
  emitTrace(raft, { type: "confChanged", confState: raft.tracker.toConfState() });
  const { role } = raft;
  if (role.kind !== "leader") return confState;
  role.leaveAttempts = 0;
  if (!raft.promotable && raft.settings.stepDownOnRemoval) {
    // A removed or demoted leader has no vote, and must not keep the others from electing a new leader.
    becomeFollower(raft, raft.term, NO_NODE);
    return confState;
  }
  // The quorum may have shrunk, so pending entries and reads may now have enough acknowledgements.
  if (maybeCommit(raft, role)) broadcastAppend(raft);
  else broadcastEntries(raft);
  releaseConfirmedReads(raft, role);
  if (role.transferTarget !== undefined && !raft.tracker.isVoter(role.transferTarget)) {
    abortTransfer(raft, role);
  }
  return confState;
}
