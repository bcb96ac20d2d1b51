// The events that invariants observe, in the order in which they happen.

import type { ConfState, Entry, HardState } from "../../../src/gen/eraftpb_pb.js";
import type { TxnRequest } from "../../../src/gen/etcd/rpc_pb.js";
import type { KvResult } from "../../../src/gen/records/store_pb.js";
import type { LogIndex, NodeId, Term } from "../../../src/raft/core/types.js";
import type { Membership } from "../../../src/raft/runtime/membership/membership.js";
import type { NodeLimits } from "../../../src/raft/runtime/options.js";
import type { NodeStatus } from "../../../src/raft/runtime/status/status.js";
import type { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import type { Ledger } from "./ledger.js";

/** One run of a node. `number` increases with every restart. */
export interface Run {
  readonly id: NodeId;
  readonly number: number;
}

export type Observation =
  /** The group is created by a split. `parent` is the membership of its parent at that command. */
  | { readonly type: "splitOff"; readonly parent: Membership; readonly index: LogIndex }
  | { readonly type: "started"; readonly run: Run; readonly hardState: HardState }
  /** The node sent a vote for another node, or voted for itself by requesting votes. */
  | { readonly type: "voted"; readonly run: Run; readonly term: Term; readonly candidate: NodeId }
  | {
      readonly type: "becameLeader";
      readonly run: Run;
      readonly term: Term;
      /** Reads the leader's log. Throws outside `[firstIndex - 1, lastIndex]`. */
      readonly termAt: (index: LogIndex) => Term;
      readonly firstIndex: LogIndex;
      readonly lastIndex: LogIndex;
      /** The core's configuration, or undefined if it has just received a snapshot. */
      readonly confState: ConfState | undefined;
    }
  /** A leader committed an entry by counting replicas. */
  | {
      readonly type: "leaderCommitted";
      readonly run: Run;
      readonly term: Term;
      readonly index: LogIndex;
      readonly confState: ConfState;
      /** Machines whose disk holds this entry, or a snapshot that contains it. */
      readonly holders: ReadonlySet<NodeId>;
    }
  | {
      readonly type: "appended";
      readonly run: Run;
      /** Undefined if this node is not the leader. */
      readonly leadsTerm: Term | undefined;
      readonly entries: readonly Entry[];
      readonly snapshotIndex: LogIndex | undefined;
      readonly hardState: HardState | undefined;
      /** The term of the entry before the first one. */
      readonly previousTerm: Term | undefined;
      readonly lastIndexBefore: LogIndex;
    }
  /** The leader of some term has committed this entry, as far as this node knows. */
  | {
      readonly type: "committed";
      readonly run: Run;
      readonly index: LogIndex;
      readonly term: Term;
      /** The node's own term. */
      readonly currentTerm: Term;
    }
  | {
      readonly type: "applied";
      readonly run: Run;
      readonly index: LogIndex;
      readonly term: Term;
      readonly data: Uint8Array;
      readonly result: Uint8Array;
    }
  /** A client received this result for an etcd transaction. */
  | { readonly type: "transacted"; readonly txn: TxnRequest; readonly result: KvResult }
  /** A client was told that its command, which it has sent once, was not applied. */
  | { readonly type: "refused"; readonly data: Uint8Array }
  /** A client received a value that must be unique: a lease id, or a revision, which serves as a fencing token. */
  | { readonly type: "issued"; readonly what: string }
  /** The store starts with existing data. */
  | { readonly type: "restored"; readonly machine: KvStateMachine }
  /** A node has restored a snapshot. */
  | { readonly type: "installed"; readonly run: Run; readonly machine: KvStateMachine }
  | { readonly type: "stateIs"; readonly run: Run; readonly appliedIndex: LogIndex; readonly digest: string }
  /** The state that a node reads at a retained revision. */
  | { readonly type: "revisionIs"; readonly run: Run; readonly revision: bigint; readonly digest: string }
  | {
      readonly type: "restoredStateIs";
      readonly run: Run;
      readonly appliedIndex: LogIndex;
      readonly digest: string;
    }
  | {
      readonly type: "acknowledged";
      readonly run: Run;
      readonly index: LogIndex;
      readonly membership: Membership;
      /** Machines whose disk holds this entry, or a snapshot that contains it. */
      readonly holders: ReadonlySet<NodeId>;
    }
  | {
      readonly type: "read";
      readonly run: Run;
      /** The revision of the state that was read. */
      readonly revision: bigint;
      /**
       * The highest revision acknowledged to any client before the read began. For a stale read, the cutoff is earlier by its
       * staleness bound.
       */
      readonly floor: bigint;
    }
  /** A leader counts the entry as persisted on this peer, which may be the leader itself. */
  | {
      readonly type: "counted";
      readonly run: Run;
      readonly term: Term;
      readonly peer: NodeId;
      readonly index: LogIndex;
      readonly isHeld: boolean;
    }
  /** The node considers its log persisted up to this index. */
  | { readonly type: "persisted"; readonly run: Run; readonly index: LogIndex; readonly isHeld: boolean }
  | { readonly type: "membership"; readonly run: Run; readonly membership: Membership }
  | {
      readonly type: "status";
      readonly run: Run;
      readonly status: NodeStatus;
      /** The term of the entry at the commit index, if that entry is persisted and still in the log. */
      readonly commitTerm: Term | undefined;
      readonly limits: NodeLimits;
    };

/** Returns a sentence that describes the violation, or undefined if there is none. */
export type Observer = (observation: Observation) => string | undefined;

/** Creates the observer for one simulation. */
export type Invariant = (ledger: Ledger) => Observer;
