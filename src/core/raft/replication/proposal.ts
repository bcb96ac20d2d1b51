// Handles proposals: a leader appends them, a follower forwards them, or they are dropped with a reason.

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import { newEntry, newMessage } from "../../messages.js";
import { ACCEPTED, type DropReason, dropped, NO_NODE, type StepOutcome } from "../../types.js";
import { filterConfChanges } from "../membership/proposed-changes.js";
import { send } from "../outbox.js";
import { emitTrace, type FollowerRole, type LeaderRole, type RaftState } from "../state.js";
import { appendToOwnLog } from "./append.js";
import { broadcastAppend } from "./replication.js";

/** Appends either all of the message's entries to the leader's log, or none. */
export function handleProposal(raft: RaftState, leader: LeaderRole, message: Message): StepOutcome {
  if (message.entries.length === 0) return ACCEPTED;
  if (raft.tracker.get(raft.id) === undefined) return drop(raft, "notMember");
  if (leader.transferTarget !== undefined) return drop(raft, "transferInProgress");
  const admitted = filterConfChanges(raft, leader, message.entries);
  if (admitted === undefined) return drop(raft, "malformedConfChange");
  const index = appendToOwnLog(raft, leader, admitted.entries);
  if (index === undefined) return drop(raft, "uncommittedLimit");
  // Set this only after the append, because a rejected proposal must not block later changes.
  leader.pendingConfIndex = admitted.pendingConfIndex;
  broadcastAppend(raft);
  return { accepted: true, appended: { index, term: raft.term } };
}

/** Forwards a proposal from a follower to its leader. */
export function forwardProposal(raft: RaftState, follower: FollowerRole, message: Message): StepOutcome {
  if (follower.leader === NO_NODE) return drop(raft, "noLeader");
  if (raft.settings.disableProposalForwarding) return drop(raft, "forwardingDisabled");
  send(
    raft,
    newMessage(MessageType.MsgPropose, follower.leader, {
      from: message.from,
      entries: message.entries.map((entry) =>
        Object.freeze(newEntry(entry.entryType, 0n, 0n, entry.data, entry.context)),
      ),
    }),
  );
  return ACCEPTED;
}

export function drop(raft: RaftState, reason: DropReason): StepOutcome {
  emitTrace(raft, { type: "proposalDropped", reason });
  return dropped(reason);
}
