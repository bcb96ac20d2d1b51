// The second step of a joint membership change: the entry that leaves the joint configuration (thesis §4.3).

import { ConfChangeTransition, type ConfChangeV2, MessageType } from "../../../gen/eraftpb_pb.js";
import { encodeConfChange } from "../../confchange/conf-change.js";
import { NO_BYTES, newEntry, newMessage } from "../../messages.js";
import { handleProposal } from "../replication/proposal.js";
import type { LeaderRole, RaftState } from "../state.js";
import { hasPendingConfChange } from "./proposed-changes.js";

const LEAVE_JOINT: ConfChangeV2 = Object.freeze({
  $typeName: "eraftpb.ConfChangeV2",
  transition: ConfChangeTransition.Auto,
  changes: [],
  context: new Uint8Array(0),
});

/**
 * Proposes leaving an auto-leave joint configuration once the entry that entered it is applied. Runs after every apply and every
 * heartbeat round, so a proposal rejected during a leadership transfer is retried, and a new leader takes over.
 */
export function maybeLeaveJoint(raft: RaftState, leader: LeaderRole): void {
  if (!raft.tracker.conf.autoLeave || hasPendingConfChange(raft, leader)) return;
  const { entryType, data } = encodeConfChange(LEAVE_JOINT);
  handleProposal(
    raft,
    leader,
    newMessage(MessageType.MsgPropose, raft.id, {
      from: raft.id,
      entries: [newEntry(entryType, 0n, 0n, data, NO_BYTES)],
    }),
  );
}
