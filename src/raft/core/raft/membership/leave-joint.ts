// The second step of a joint membership change: the entry that leaves the joint configuration (thesis §4.3).

import { ConfChangeTransition, type ConfChangeV2 } from "../../../../gen/eraftpb_pb.js";
import { confChangeProposal } from "../../confchange/conf-change.js";
import { invariant } from "../../errors.js";
import { handleProposal } from "../replication/proposal.js";
import type { LeaderRole, RaftState } from "../state.js";
import { hasPendingConfChange } from "./proposed-changes.js";

const LEAVE_JOINT: ConfChangeV2 = Object.freeze({
  $typeName: "eraftpb.ConfChangeV2",
  transition: ConfChangeTransition.Auto,
  changes: [],
  context: new Uint8Array(0),
});

/** An embedder that passes a change to `applyConfChange` just after it has reported the entry as applied causes a second attempt. */
const MAX_LEAVE_ATTEMPTS = 2;

/**
 * Proposes leaving an auto-leave joint configuration once the entry that entered it is applied. Runs after every apply and every
 * heartbeat round, so a proposal rejected during a leadership transfer is retried, and a new leader takes over.
 * @throws InvariantViolation if the embedder skips these entries, because the log would then grow without end
 */
export function maybeLeaveJoint(raft: RaftState, leader: LeaderRole): void {
  if (!raft.tracker.conf.autoLeave || hasPendingConfChange(raft, leader)) return;
  invariant(
    leader.leaveAttempts < MAX_LEAVE_ATTEMPTS,
    () =>
      `entry ${leader.pendingConfIndex} leaves the joint membership, but was reported as applied without applyConfChange: ` +
      "that entry has no data, so test entryType before you skip an empty entry",
  );
  if (handleProposal(raft, leader, confChangeProposal(LEAVE_JOINT)).accepted) leader.leaveAttempts += 1;
}
