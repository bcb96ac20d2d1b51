// What a host reports about each of its groups.

import type { GroupId, LogIndex, NodeId, Term } from "../../../raft/core/types.js";
import type { Impairment } from "../../../raft/runtime/status/impairment.js";
import type { StateAgreement, Stuck } from "../../../raft/runtime/status/status.js";
import type { GroupState } from "./hosted-groups.js";

/** The status of one group, as this process sees it. */
export interface GroupView {
  readonly id: GroupId;
  /**
   * The state of the local replica.
   * - `opening`: its state is being loaded.
   * - `running`
   * - `removed`: this process was removed from the group. `removeGroup` deletes the remaining data.
   * - `failed`: `error` says why. `createGroup` opens it again.
   */
  readonly state: GroupState | "removed";
  readonly error: Error | undefined;
  readonly isLeader: boolean;
  /** Why the replica in this process cannot serve although it runs. Undefined if it can. */
  readonly impairment?: Impairment | undefined;
  /** See `NodeStatus.stuck`. */
  readonly stuck?: Stuck | undefined;
  /** See `NodeStatus.slowWriteMs`. */
  readonly slowWriteMs?: number | undefined;
  /** @internal */
  readonly wasSlowLeader?: boolean | undefined;
  /** See `NodeStatus.snapshotFailure`. */
  readonly snapshotFailure?: string | undefined;
  /** What the comparisons of states have shown about the replica in this process. Undefined if it takes no part in them. */
  readonly agreement?: StateAgreement | undefined;
  /** The leader, if this process knows one. */
  readonly leaderId: NodeId | undefined;
  /** The local term. 0 if the group could not be opened or is waiting to be added. */
  readonly term: Term;
  /** The local commit index. Like `applied`, it is 0 if the group could not be opened. */
  readonly commit: LogIndex;
  readonly applied: LogIndex;
  /** The members to which this process, as leader, is sending a snapshot. */
  readonly snapshotReceivers: readonly NodeId[];
  /** Whether the group is idle and sends no messages until there is work. See `RaftNode.isIdle`. */
  readonly isAsleep: boolean;
  /** The voters known to this process. Empty if the group could not be opened. */
  readonly voters: readonly NodeId[];
  /** The former voters, during joint consensus only. The group then needs a majority of these too. */
  readonly votersOutgoing?: readonly NodeId[] | undefined;
  readonly learners: readonly NodeId[];
  /** Each member's address in the group's membership. */
  readonly addresses: ReadonlyMap<NodeId, string>;
  /** Identifies the initial members and state of the local replica. Undefined if unknown. */
  readonly bootstrapId: bigint | undefined;
  /** The processes whose replicas have a different bootstrap id. */
  readonly mismatchedPeers: readonly NodeId[];
}
