// Types shared by the whole core: ids, indexes, and the outcomes of inputs. Every uint64 of the protocol is a bigint, as
// protobuf-es generates it.

/** The id of a member of the group. Never 0 for a real node. */
export type NodeId = bigint;
/** The id of one of the groups that a process hosts. A process with a single group uses 0. */
export type GroupId = bigint;
/** An election term. It is 0 before the first election. On a message, 0 means that the message has no term. */
export type Term = bigint;
/** A position in the log. The first entry ever has index 1, and 0 is the position before it. */
export type LogIndex = bigint;

/** The node id that stands for no vote, no leader or no sender. raft-rs: `INVALID_ID`. */
export const NO_NODE: NodeId = 0n;
/** The index that stands for no position in the log. raft-rs: `INVALID_INDEX`. */
export const NO_INDEX: LogIndex = 0n;
/** Disables a limit in `Config`. Not allowed for `maxInflightMsgs` and `maxPendingReads`. raft-rs: `NO_LIMIT`. */
export const NO_LIMIT = Number.POSITIVE_INFINITY;

/** A node's current role. A learner is a follower that is not a voter. */
export type StateRole = "follower" | "preCandidate" | "candidate" | "leader";

/** The leader's replication state for a peer: probing for where the logs agree, streaming, or waiting for a snapshot to arrive. */
export type ProgressStateName = "Probe" | "Replicate" | "Snapshot";

/** The volatile part of a node's state, for logging and routing. It does not need to be persisted. */
export interface SoftState {
  /** {@link NO_NODE} when no leader is known. */
  readonly leaderId: NodeId;
  readonly raftState: StateRole;
}

/**
 * The reason why an input was dropped. The node is unchanged, except that a message with a later term still moves it to that
 * term. A dropped proposal is never applied as a result of this attempt.
 *
 * - `noLeader`: there is no leader to forward to. Wait for an election.
 * - `forwardingDisabled`: this node is not the leader and `disableProposalForwarding` is on. Send the proposal to the leader.
 * - `notMember`: the leader is no longer in its own configuration.
 * - `transferInProgress`: leadership is being transferred. Retry shortly.
 * - `uncommittedLimit`: `maxUncommittedSize` is reached. Retry once more entries are committed.
 * - `readLimit`: `maxPendingReads` is reached, or a follower has several reads with this context. Retry once some reads have completed.
 * - `malformedConfChange`: the entry's data is not a valid ConfChange or ConfChangeV2.
 * - `jointMismatch`: the change leaves a joint configuration that the group is not in, or the group must leave one first.
 * - `invalidMessage`: the message contradicts itself, or what this node knows. `detail` names the rule.
 * - `notAVoter`: leadership can only be transferred to a voter.
 * - `localMessage`: a local-only message type was passed to `step` (raft-rs `StepLocalMsg`).
 * - `unknownPeer`: the response is from a node whose progress is not tracked (raft-rs `StepPeerNotFound`).
 * - `notPromotable`: this node cannot campaign, because it is not a voter, was removed, or has a snapshot waiting to be applied.
 * - `pendingConfChange`: a membership change must be applied before this node may campaign, or append another change. A new
 *   leader must first apply all entries of earlier terms.
 * - `requestSnapshotDropped`: a snapshot cannot be requested now. This node leads, knows no leader, is already waiting for a
 *   snapshot, or has no entry of the current term yet.
 */
export type DropReason =
  | "noLeader"
  | "forwardingDisabled"
  | "notMember"
  | "transferInProgress"
  | "uncommittedLimit"
  | "readLimit"
  | "malformedConfChange"
  | "jointMismatch"
  | "invalidMessage"
  | "notAVoter"
  | "localMessage"
  | "unknownPeer"
  | "notPromotable"
  | "pendingConfChange"
  | "requestSnapshotDropped";

/** The result of an input to a `RawNode`. Expected outcomes are returned as values and never thrown. */
export type StepOutcome =
  | {
      readonly accepted: true;
      /** The position of the last proposed entry. Present only if this node is the leader. */
      readonly appended?: { readonly index: LogIndex; readonly term: Term };
    }
  | {
      readonly accepted: false;
      readonly reason: DropReason;
      /** The broken rule as text for a log, where `reason` stands for several. */
      readonly detail?: string;
    };

export const ACCEPTED: StepOutcome = Object.freeze({ accepted: true });

/** The outcome of an input that changed nothing. */
export function dropped(reason: DropReason, detail?: string): StepOutcome {
  return detail === undefined ? { accepted: false, reason } : { accepted: false, reason, detail };
}

/** Returns the larger of two bigints, which `Math.max` does not accept. */
export function maxOf(a: bigint, b: bigint): bigint {
  return a > b ? a : b;
}

export function minOf(a: bigint, b: bigint): bigint {
  return a < b ? a : b;
}

/** Sorts ids in ascending order. Every iteration over ids whose order is observable uses this order. */
export function sortedIds(ids: Iterable<NodeId>): NodeId[] {
  const copy = [...ids];
  // Most lists of a membership are empty, and a call of `sort` is costly even then.
  return copy.length < 2 ? copy : copy.sort((a, b) => (a < b ? -1 : a > b ? 1 : 0));
}
