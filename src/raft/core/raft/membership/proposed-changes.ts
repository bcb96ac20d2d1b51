// Filters the membership changes proposed to a leader, so that only one at a time enters the log.

import { type Entry, EntryType } from "../../../../gen/eraftpb_pb.js";
import { decodeConfChange, leavesJoint } from "../../confchange/conf-change.js";
import { ConfChangeError } from "../../errors.js";
import { newNormalEntry } from "../../messages.js";
import type { DropReason } from "../../types.js";
import { emitTrace, type LeaderRole, type RaftState } from "../state.js";

/** Whether the log may hold an unapplied membership change. False positives are possible, false negatives are not. */
export function hasPendingConfChange(raft: RaftState, leader: LeaderRole): boolean {
  return leader.pendingConfIndex > raft.log.applied;
}

/**
 * Admits one membership change at a time, and only if it fits the current configuration. Any other change becomes an empty entry,
 * so its proposer sees that nothing changed when the entry is applied.
 * @returns undefined if an entry's data is not a valid membership change.
 */
export function filterConfChanges(
  raft: RaftState,
  leader: LeaderRole,
  proposals: readonly Entry[],
): { readonly entries: readonly Entry[]; readonly pendingConfIndex: bigint } | undefined {
  if (proposals.every((entry) => entry.entryType === EntryType.EntryNormal)) {
    return { entries: proposals, pendingConfIndex: leader.pendingConfIndex };
  }
  let pendingConfIndex = leader.pendingConfIndex;
  let index = raft.log.lastIndex();
  const entries: Entry[] = [];
  for (const entry of proposals) {
    index += 1n;
    if (entry.entryType === EntryType.EntryNormal) {
      entries.push(entry);
      continue;
    }
    const pending = pendingConfIndex > raft.log.applied;
    const refusal = refusalOfChange(raft, entry, pending);
    if (refusal?.reason === "malformedConfChange") return undefined;
    if (refusal === undefined) {
      pendingConfIndex = index;
      entries.push(entry);
    } else {
      emitTrace(raft, { type: "confChangeRefused", index, because: refusal.detail });
      entries.push(newNormalEntry(0n, 0n));
    }
  }
  return { entries, pendingConfIndex };
}

/** Returns why a leader cannot append this change, if it cannot. */
export function refusalOfChange(
  raft: RaftState,
  entry: Entry,
  pending: boolean,
): { readonly reason: DropReason; readonly detail: string } | undefined {
  let leaves: boolean;
  try {
    leaves = leavesJoint(decodeConfChange(entry.entryType, entry.data));
  } catch (error) {
    if (error instanceof ConfChangeError) return { reason: "malformedConfChange", detail: error.message };
    throw error;
  }
  if (pending) return { reason: "pendingConfChange", detail: "another change is not applied yet" };
  const joint = raft.tracker.toConfState().votersOutgoing.length > 0;
  if (joint && !leaves)
    return { reason: "jointMismatch", detail: "the joint configuration has to be left first" };
  if (!joint && leaves)
    return { reason: "jointMismatch", detail: "there is no joint configuration to leave" };
  return undefined;
}
