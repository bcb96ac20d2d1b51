// One node's whole state, as plain data. The functions in this folder and below it operate on it and write these fields:
//
// | field | written by |
// | --- | --- |
// | term, role | roles.ts |
// | vote | roles.ts, election.ts (a vote granted to another) |
// | electionElapsed | roles.ts, tick.ts, election.ts, append-handling.ts, transfer.ts |
// | earlyElection | early-election.ts; ended by roles.ts, tick.ts, append-handling.ts, raw-node.ts |
// | randomizedElectionTimeout | roles.ts |
// | pendingRequestSnapshot, wantsSnapshot | roles.ts, snapshot-restore.ts |
// | needsSnapshot | snapshot-restore.ts |
// | promotable | membership.ts |
// | readStates, outbox | filled anywhere through their functions, emptied by raw-node.ts |

import type { HardState, Message } from "../../../gen/eraftpb_pb.js";
import type { Config } from "../config.js";
import type { RaftLog } from "../log/raft-log.js";
import { newHardState } from "../messages.js";
import type { ReadState } from "../ready.js";
import type { TraceEvent } from "../trace.js";
import type { ProgressTracker } from "../tracker/progress-tracker.js";
import { type LogIndex, NO_NODE, type NodeId, type SoftState, type Term } from "../types.js";
import type { Outbox } from "./outbox.js";
import type { ReadQueue } from "./reads/read-queue.js";
import type { UncommittedBudget } from "./replication/uncommitted-budget.js";

export interface FollowerRole {
  readonly kind: "follower";
  /** The leader that this node follows, or NO_NODE until it hears from a leader of its term. */
  leader: NodeId;
  /**
   * The last pre-vote request that was ignored because of the leader's lease. Cleared on contact with the leader. Its sender may
   * have noticed the leader's failure only a moment before this node does.
   */
  heldPreVote?: Message | undefined;
}

/** This node has evidence that its leader is gone, and waits for its slot to campaign. */
export interface EarlyElection {
  ticksUntilSlot: number;
  /** The ticks between two slots of this node. */
  readonly roundTicks: number;
  /** Ticks until the early election ends and only the normal timeouts apply. */
  ticksLeft: number;
}

/** A node that is requesting votes (candidate) or pre-votes (pre-candidate). The tracker records the responses. */
export interface CandidateRole {
  readonly kind: "candidate" | "preCandidate";
}

export interface LeaderRole {
  readonly kind: "leader";
  heartbeatElapsed: number;
  /** Ticks since the election. The read lease is measured with this clock. */
  ticks: number;
  /** No membership change is accepted until everything up to here is applied (thesis §4.1). */
  pendingConfIndex: LogIndex;
  /** How many entries this leader has appended to leave the current joint configuration. */
  leaveAttempts: number;
  /** The target of the leadership transfer (thesis §3.10). While it is set, proposals are rejected. */
  transferTarget: NodeId | undefined;
  /**
   * True once a MsgTimeoutNow has been sent. Its receiver may win an election at any later time despite the lease, so this leader
   * serves no more lease reads.
   */
  leaseForfeited: boolean;
  readonly uncommitted: UncommittedBudget;
  readonly reads: ReadQueue;
}

export type Role = FollowerRole | CandidateRole | LeaderRole;

/** A mutable `Config`, because some fields can change at run time. */
export type Settings = { -readonly [Field in keyof Config]: Config[Field] };

export interface RaftState {
  readonly id: NodeId;
  readonly settings: Settings;
  readonly log: RaftLog;
  /** Kept outside the leader role, because the membership outlives roles. */
  readonly tracker: ProgressTracker;
  readonly outbox: Outbox;
  /** Confirmed reads of this node's own clients, waiting for the next Ready. */
  readonly readStates: (ReadState & { readonly requestToken: Uint8Array })[];
  term: Term;
  /** The node that this one voted for in `term`; NO_NODE if it has not. */
  vote: NodeId;
  role: Role;
  /** Ticks since this node heard from a leader or granted a vote. On a leader, ticks since the last quorum check. */
  electionElapsed: number;
  randomizedElectionTimeout: number;
  earlyElection: EarlyElection | undefined;
  /** Ticks since construction. */
  ticksSinceStart: number;
  /** The lowest snapshot index that this node is requesting from its leader, or 0 if there is no request. */
  pendingRequestSnapshot: LogIndex;
  /**
   * True if the term changed during a snapshot request. The request is repeated once this log has an entry of the new term. Until
   * then the node accepts appends, because the new leader may need it to commit anything at all.
   */
  wantsSnapshot: boolean;
  /** The state machine cannot be rebuilt from this log. The node asks each leader for a snapshot until it has accepted one. */
  needsSnapshot: boolean;
  /** Whether this node is a voter in its own configuration. */
  promotable: boolean;
  /** Set by the embedder when other nodes would make better leaders. */
  defersElections: boolean;
}

/** The leader of this term as far as this node knows. */
export function leaderOf(raft: RaftState): NodeId {
  switch (raft.role.kind) {
    case "leader":
      return raft.id;
    case "follower":
      return raft.role.leader;
    case "candidate":
    case "preCandidate":
      return NO_NODE;
  }
}

export function softStateOf(raft: RaftState): SoftState {
  return { leaderId: leaderOf(raft), raftState: raft.role.kind };
}

export function hardStateOf(raft: RaftState): HardState {
  return newHardState(raft.term, raft.vote, raft.log.committed);
}

/** Whether the leader has committed an entry of its own term, which makes its commit index the group's (paper §8). */
export function hasCommittedInTerm(raft: RaftState): boolean {
  return raft.log.maybeTerm(raft.log.committed) === raft.term;
}

export function emitTrace(raft: RaftState, event: TraceEvent): void {
  raft.settings.trace?.(event);
}
