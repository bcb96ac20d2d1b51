// The state shared by the steps that open a group.

import type { GroupId, LogIndex, Term } from "../../raft/core/types.js";
import type { InitialMember } from "../../raft/runtime/bootstrap/initialize.js";
import type { SnapshotSink } from "../../raft/runtime/ports/snapshot-store.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import type { Cleanup } from "../../util/cleanup.js";
import type { Logger } from "../../util/logger.js";
import type { RaftGroup } from "../embedded-node.js";
import type { HostProcess } from "../process/host-process.js";
import type { MembershipCallsOptions } from "../services/membership/membership-calls.js";
import type { GroupSettings } from "./group-options.js";
import type { GroupKind } from "./kinds/group-kind.js";

/** What a process needs to open a group. */
export interface GroupPlan<M extends StateMachine> {
  readonly kind: GroupKind<M>;
  readonly options: GroupSettings<M>;
  /** Called once the node runs, before the application's `onOpen`. */
  readonly onStarted?: (group: RaftGroup<M>, membership: MembershipCallsOptions) => void;
}

export interface GroupStartup<M extends StateMachine> extends GroupPlan<M> {
  readonly id: GroupId;
  readonly host: HostProcess;
  readonly begin: GroupBootstrap;
  readonly logger: Logger;
  /** Each step registers its cleanup here. Running it does not affect other groups. */
  readonly cleanup: Cleanup;
}

/**
 * The initial members and state of a group. They must be the same on every member, and are only used while the group's log is
 * blank.
 */
export interface GroupBootstrap {
  /** If empty, the member waits for the leader to add it. */
  readonly members: readonly InitialMember[];
  /** The initial state, as a snapshot body that the state machine can restore. Default: a blank state. */
  readonly state?: SnapshotBody | undefined;
  /** An id that members compare to verify that they have the same `state`. Default: the digest of `state`. */
  readonly stateId?: string | undefined;
  /** The members are the parent's. After a recovery, one of them can have the address of a lost one. */
  readonly isSplit?: boolean | undefined;
  /** The jumps that the parent has yet to make after a recovery. The lost nodes may have used the new group's indexes too. */
  readonly pendingJumps?: number | undefined;
  /** The first term of a group whose `state` comes from a backup. */
  readonly jumpTerm?: Term | undefined;
  /** Writes the receipts of idempotency keys that a group inherits from its parent. */
  readonly writeReceipts?: ((sink: SnapshotSink) => Promise<void>) | undefined;
  /** A `state` from a backup or a split ends with this entry, and its group begins in `currentTerm`. */
  readonly position?:
    | { readonly index: LogIndex; readonly term: Term; readonly currentTerm: Term }
    | undefined;
}

/** The contents of a snapshot, as one buffer or a sequence of chunks. */
export type SnapshotBody = Uint8Array | Iterable<Uint8Array> | AsyncIterable<Uint8Array>;
