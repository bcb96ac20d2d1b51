// Handles proposals: a leader appends them, a follower forwards them, or they are dropped with a reason.

import { type Entry, type Message, MessageType } from "../../../../gen/eraftpb_pb.js";
import { newEntry, newMessage } from "../../messages.js";
import { ACCEPTED, type DropReason, dropped, NO_NODE, type StepOutcome } from "../../types.js";
import { filterConfChanges, hasPendingConfChange, refusalOfChange } from "../membership/proposed-changes.js";
import { send } from "../outbox.js";
import { emitTrace, type FollowerRole, type LeaderRole, type RaftState } from "../state.js";
import { appendToOwnLog } from "./append.js";
import { broadcastAppend } from "./replication.js";

/** Appends either all of the message's entries to the leader's log, or none. */
export function handleProposal(raft: RaftState, leader: LeaderRole, message: Message): StepOutcome {
  if (message.entries.length === 0) return ACCEPTED;
  const closed = whyClosed(raft, leader);
  if (closed !== undefined) return drop(raft, closed);
  const admitted = filterConfChanges(raft, leader, message.entries);
  if (admitted === undefined) return drop(raft, "malformedConfChange");
  const index = appendToOwnLog(raft, leader, admitted.entries);
  if (index === undefined) return drop(raft, "uncommittedLimit");
  // Set this only after the append, because a rejected proposal must not block later changes.
  leader.pendingConfIndex = admitted.pendingConfIndex;
  broadcastAppend(raft);
  return { accepted: true, appended: { index, term: raft.term } };
}

function whyClosed(raft: RaftState, leader: LeaderRole): DropReason | undefined {
  if (raft.tracker.get(raft.id) === undefined) return "notMember";
  return leader.transferTarget === undefined ? undefined : "transferInProgress";
}

/** Refuses the change of a local caller, if `handleProposal` would replace it with an empty entry. */
export function refuseOwnChange(raft: RaftState, entry: Entry): StepOutcome | undefined {
  const { role } = raft;
  if (role.kind !== "leader" || whyClosed(raft, role) !== undefined) return undefined;
  const refusal = refusalOfChange(raft, entry, hasPendingConfChange(raft, role));
  return refusal === undefined ? undefined : drop(raft, refusal.reason);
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
