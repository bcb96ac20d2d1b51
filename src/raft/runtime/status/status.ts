// The types that describe a node's status and, on a leader, its peers' progress.

import type { ProgressStatus } from "../../core/status.js";
import type { LogIndex, NodeId, StateRole, Term } from "../../core/types.js";
import type { Membership } from "../membership/membership.js";
import type { SpaceState } from "../ports/log.js";
import type { Impairment } from "./impairment.js";

/** The range of log entries in which a replica's state began to differ from that of a majority. */
export interface Divergence {
  /** The last index at which it agreed. 0 if it had not agreed since it started. */
  readonly agreedIndex: LogIndex;
  /** The first index at which it was found to differ. */
  readonly index: LogIndex;
  /** True if the replica has committed another entry than its leader at `index`. It is then quarantined in every mode. */
  readonly forked?: true;
}

/** What the comparisons of states have shown about a replica. */
export interface StateAgreement {
  /** The last index at which its state equalled that of a majority. 0 if that has not happened since it started. */
  readonly agreedIndex: LogIndex;
  /** If set, its state differed from that of a majority at this index, and has not agreed since. */
  readonly divergedIndex: LogIndex | undefined;
  /** If set, states differed at this index, and no majority has agreed since. */
  readonly disputedIndex: LogIndex | undefined;
  /** Whether the replica does not serve because it has diverged. */
  readonly quarantined: boolean;
  /** True if it has committed another entry than its leader at `divergedIndex`. A rebuild cannot repair that. */
  readonly forked?: true;
}

/** Describes why a replica makes no progress, so that its callers should use another node. */
export interface Stuck {
  /**
   * The condition that was found.
   * - `impaired`: see `NodeStatus.impairment`.
   * - `unconfirmed`: reads have waited for two election timeouts, and none was confirmed.
   * - `notApplying`: a confirmed read waits, and applying has been behind without advancing for two election timeouts.
   */
  readonly cause: "impaired" | "unconfirmed" | "notApplying";
  /** Describes the cause for operators. */
  readonly message: string;
  /** With `unconfirmed`: how long reads have waited. */
  readonly waitedMs?: number;
}

/** The current role of a node. A `learner` is a follower without a vote. */
export type NodeRole = StateRole | "learner";

/**
 * The lifecycle state of a node.
 *
 * - `running`: the node is working.
 * - `stopping`: it is transferring leadership and accepts no new calls.
 * - `stopped`: its files are closed.
 * - `failed`: a disk write failed, the state machine threw or an invariant was violated; see `fatal`.
 */
export type NodeState = "running" | "stopping" | "stopped" | "failed";

/** A point-in-time copy of a node's status, as returned by `RaftNode.status`. */
export interface NodeStatus {
  readonly id: NodeId;
  readonly clusterId: string;
  readonly state: NodeState;
  /** Why this node cannot serve although it runs. Undefined if it can. */
  readonly impairment?: Impairment | undefined;
  /** Why this node makes no progress, as far as its reads have shown. Absent if it does. */
  readonly stuck?: Stuck | undefined;
  /** Undefined if this replica does not compare its state with the other members. */
  readonly agreement?: StateAgreement | undefined;
  readonly role: NodeRole;
  readonly term: Term;
  /** The node that this one voted for in this term, if any. */
  readonly vote: NodeId | undefined;
  readonly leaderId: NodeId | undefined;
  readonly leaderAddress: string | undefined;
  /** Whether this idle group of a host is asleep. It then sends nothing until there is activity. */
  readonly asleep: boolean;
  readonly firstIndex: LogIndex;
  readonly lastIndex: LogIndex;
  /** The last index that is durable on this node. */
  readonly persisted: LogIndex;
  readonly commit: LogIndex;
  /** The last index that the state machine contains. */
  readonly applied: LogIndex;
  /** The index of this node's newest snapshot, or 0 if there is none. */
  readonly snapshotIndex: LogIndex;
  readonly membership: Membership;
  /** Whether this node is in `membership`, and no peer has reported its removal since. */
  readonly member: boolean;
  /** What a new node waits for until it is a voter of a formed cluster, or one with `addresses` while the majority is lost. */
  readonly waitingFor?: string | undefined;
  /** Nodes that were bootstrapped with other members or another initial state. */
  readonly mismatchedPeers: readonly NodeId[];
  /** Whether this node has a vote and may campaign. */
  readonly promotable: boolean;
  /** The target of the leadership transfer in progress, if any. */
  readonly transferringTo: NodeId | undefined;
  /** The replication progress of each member, including the leader, in id order. Empty unless this node is the leader. */
  readonly progress: readonly ProgressStatus[];
  readonly pendingProposals: number;
  readonly pendingReads: number;
  readonly inboxMessages: number;
  /** The number of Readys that are being written and are not durable yet. */
  readonly readysInFlight: number;
  /** The duration of the current or latest write to the log, if it has reached `limits.slowAppendMs` and is less than a minute old. */
  readonly slowWriteMs?: number | undefined;
  /** How long this node is behind a peer in applying entries, if that is half an election timeout or more. The node then lets others lead. */
  readonly applyLagMs?: number | undefined;
  /** Why the latest attempt to create a snapshot has failed or stalls. Undefined once the node has a newer snapshot. */
  readonly snapshotFailure?: string | undefined;
  /** The state of the disk space for the log. */
  readonly space: SpaceState;
}
