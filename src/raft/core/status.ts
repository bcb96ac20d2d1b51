// Reports a node's state, for operators and tests.

import type { ConfState, HardState } from "../../gen/eraftpb_pb.js";
import { withJson } from "./json-view.js";
import { hardStateOf, type RaftState, softStateOf } from "./raft/state.js";
import type { LogIndex, NodeId, ProgressStateName, SoftState } from "./types.js";

/** The leader's view of the replication progress of one member, which may be the leader itself. */
export interface ProgressStatus {
  readonly id: NodeId;
  readonly learner: boolean;
  readonly matched: LogIndex;
  readonly nextIdx: LogIndex;
  readonly state: ProgressStateName;
  readonly paused: boolean;
  readonly recentActive: boolean;
  readonly pendingSnapshot: LogIndex;
  readonly pendingRequestSnapshot: LogIndex;
  readonly inflightCount: number;
  readonly inflightBytes: number;
  /** The commit index that the peer reported last. */
  readonly committedIndex: LogIndex;
  readonly commitGroupId: bigint;
}

/** A point-in-time copy of a node's state. Reading it does not affect the node, and it is never updated. */
export interface Status {
  readonly id: NodeId;
  readonly hardState: HardState;
  readonly softState: SoftState;
  readonly applied: LogIndex;
  readonly firstIndex: LogIndex;
  readonly lastIndex: LogIndex;
  readonly persisted: LogIndex;
  /** The membership to store. A snapshot that overtakes unapplied entries shows here once the storage has it. */
  readonly confState: ConfState;
  /** Whether this node is a voter and may campaign. */
  readonly promotable: boolean;
  /** The target of the leadership transfer in progress, or undefined if there is none. */
  readonly leadTransferee: NodeId | undefined;
  /** The progress of each member, in id order. Undefined if this node is not the leader. */
  readonly progress: readonly ProgressStatus[] | undefined;
}

/** raft-rs: `Status::new`. */
export function statusOf(raft: RaftState, confState: ConfState): Status {
  const { log, role, tracker } = raft;
  return withJson({
    id: raft.id,
    hardState: hardStateOf(raft),
    softState: softStateOf(raft),
    applied: log.applied,
    firstIndex: log.firstIndex(),
    lastIndex: log.lastIndex(),
    persisted: log.persisted,
    confState,
    promotable: raft.promotable,
    leadTransferee: role.kind === "leader" ? role.transferTarget : undefined,
    progress: role.kind === "leader" ? tracker.ids().flatMap((id) => progressStatus(raft, id)) : undefined,
  });
}

function progressStatus(raft: RaftState, id: NodeId): ProgressStatus[] {
  const progress = raft.tracker.get(id);
  if (progress === undefined) return [];
  return [
    {
      id,
      learner: progress.isLearner,
      matched: progress.matched,
      nextIdx: progress.nextIdx,
      state: progress.state,
      paused: progress.isPaused(),
      recentActive: progress.recentActive,
      pendingSnapshot: progress.pendingSnapshot,
      pendingRequestSnapshot: progress.pendingRequestSnapshot,
      inflightCount: progress.inflights.count,
      inflightBytes: progress.inflights.bytes,
      committedIndex: progress.committedIndex,
      commitGroupId: progress.commitGroupId,
    },
  ];
}
