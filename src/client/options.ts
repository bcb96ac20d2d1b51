// Options of PlacementClient, and what it returns about leases and members.

import type { GroupId, NodeId } from "../raft/core/types.js";
import type { CandidateConnection, PeerDialer } from "../rpc/dialing/peer-dialer.js";
import type { ClientTls } from "../rpc/dialing/tls.js";

/** A dialer for a `PlacementClient`. Closing the client also closes the dialer. */
export interface ClientDialer extends PeerDialer {
  /** @internal Opens another connection to this address, which carries no calls unless it is adopted. */
  dialCandidate?(address: string): CandidateConnection;
  close(): Promise<void>;
}

/** Options of the `PlacementClient` constructor. */
export interface PlacementClientOptions {
  /**
   * The `host:port` of one or more nodes, as an array or a comma-separated string. One responsive node is enough: the client
   * discovers the others over time.
   */
  readonly endpoints: string | readonly string[];
  /**
   * The id with which the nodes were started. Nodes with another id then reject every call with `otherCluster`. Default: the client
   * follows its endpoints to another cluster if its own is down, and emits a process warning if that has another id.
   */
  readonly clusterId?: string | undefined;
  /** The deadline of a call, including all retries. Default 5,000. */
  readonly deadlineMs?: number | undefined;
  /**
   * Whether to retry a write even if an earlier attempt may have been applied. The store applies it only once, because every
   * attempt carries the same id. If false, such a call throws with outcome `unknown`. Default true.
   */
  readonly retryUnknown?: boolean | undefined;
  /**
   * TLS settings. `{}` trusts the same certificate authorities as Node.js. A function is called for every connection, so that
   * renewed certificates need no restart. Default: no TLS.
   */
  readonly tls?: ClientTls | (() => ClientTls) | undefined;
  /**
   * The client's token, or a function that returns it for each call. Every call carries it, so use it only over TLS or a trusted
   * network. Default: none.
   */
  readonly token?: string | (() => string | undefined) | undefined;
  /** The group that calls about members, the leader and logs refer to, if nodes host several groups. Default 0. */
  readonly group?: GroupId | undefined;
  /** A custom way to reach the nodes instead of the network. If it is set, `tls` and `token` are ignored. Default: HTTP/2. */
  readonly dialer?: ClientDialer | undefined;
  /** Returns a random number in [0, 1), used for jitter and to choose the first endpoint. Default: `Math.random`. */
  readonly random?: (() => number) | undefined;
}

/** The deadline, abort signal and retry setting of one call. */
export interface RequestOptions {
  /** The deadline of this call. Must be greater than 0. Default: the client's `deadlineMs`. */
  readonly deadlineMs?: number | undefined;
  /** Cancels the call. A write that has been sent may still be applied. */
  readonly signal?: AbortSignal | undefined;
  /** Whether to retry a write whose earlier attempt may have been applied. Default: the client's `retryUnknown`. */
  readonly retryUnknown?: boolean | undefined;
}

/** Options for a conditional write to one key. */
export interface WriteConditions extends RequestOptions {
  /** Writes only if the key was last written at this revision. With 0n, writes only if the key does not exist. */
  readonly ifModRevision?: bigint | undefined;
}

/** Options of `PlacementClient.deleteRange`. */
export interface DeleteRangeOptions extends RequestOptions {
  /** Deletes only if none of the keys was written after this revision, typically the one at which they were read. */
  readonly ifUnchangedSince?: bigint | undefined;
  /** Whether to include the deleted entries in the response, which must then fit into one message. */
  readonly previousEntries?: boolean | undefined;
  /** The maximum number of keys to delete, in key order. Must be at least 1. Default: all. */
  readonly limit?: number | undefined;
}

/** Options of `PlacementClient.set`. */
export interface SetOptions extends WriteConditions {
  /** The key is deleted when this lease expires or is revoked. Default: no lease. */
  readonly leaseId?: bigint | undefined;
}

/** Options of `PlacementClient.grantLease`. */
export interface GrantLeaseOptions extends RequestOptions {
  /** The lease's time to live, which is how long its keys outlive their holder. At least 1,000. */
  readonly ttlMs: number;
  /** An id that is not in use. By default, the store chooses a random one. */
  readonly id?: bigint | undefined;
}

/** A lease as listed by `PlacementClient.leases`. */
export interface LeaseView {
  readonly id: bigint;
  readonly ttlMs: number;
  /** The time until the lease expires, unless it is renewed. */
  readonly remainingMs: number;
  readonly keys: number;
}

/** Consistency options of a read. */
export interface ReadOptions extends RequestOptions {
  /**
   * The consistency level of the read.
   *
   * - `linearizable` (default): sees every write acknowledged before the read.
   * - `leaderLease`: the same, provided that clocks can be trusted.
   * - `serializable`: returns the contacted node's local state.
   */
  readonly consistency?: "linearizable" | "leaderLease" | "serializable" | undefined;
  /** The maximum staleness of a `serializable` read. 0 makes the read linearizable. Default: no limit. */
  readonly maxStalenessMs?: number | undefined;
}

/** Options of `PlacementClient.range` and `PlacementClient.entries`. */
export interface RangeOptions extends ReadOptions {
  /** Entries per page, at most 10,000. Default 1,000. A page is also limited to about 4 MiB. */
  readonly limit?: number | undefined;
  /** Leaves out the values. Default false. */
  readonly keysOnly?: boolean | undefined;
  /** The `nextPageToken` of the previous page. */
  readonly pageToken?: Uint8Array | undefined;
  /** Reads the store as it was at this revision. Default: the current revision. */
  readonly revision?: bigint | undefined;
}

/** Options of a membership change. `force` skips its safety checks. */
export interface ForceOptions extends RequestOptions {
  /** Makes the change although a safety check refuses it. Default false. */
  readonly force?: boolean | undefined;
}

/** A voter or learner of the cluster. */
export interface ClusterMember {
  readonly id: NodeId;
  readonly address: string;
  readonly learner: boolean;
}

/** The membership of the cluster. */
export interface ClusterMembers {
  readonly members: readonly ClusterMember[];
  /** The index of the log entry that created this membership. */
  readonly index: bigint;
  /** Whether a joint change of several members is in progress. */
  readonly joint: boolean;
  /** The new voters during a joint change, which needs a majority of these and of `votersOutgoing`. */
  readonly votersIncoming?: readonly NodeId[];
  /** The former voters during a joint change. */
  readonly votersOutgoing?: readonly NodeId[];
}

/** The cluster's leader, as known to one node. */
export interface ClusterLeader {
  /** Undefined if no leader is known. */
  readonly id: NodeId | undefined;
  readonly address: string;
  readonly term: bigint;
}

/** Options of `PlacementClient.watchMetrics`. */
export interface WatchMetricsOptions {
  /** The minimum interval between responses. Default 1,000. */
  readonly intervalMs?: number | undefined;
  /** Ends the watch. */
  readonly signal?: AbortSignal | undefined;
}

/** Options of `PlacementClient.downloadSnapshot`. */
export interface DownloadSnapshotOptions {
  /** Take a new snapshot first. Default false. */
  readonly take?: boolean | undefined;
  /** With `take`: the snapshot contains every write that was acknowledged before the call. This needs a leader. Default false. */
  readonly linearizable?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** Options of `PlacementClient.skipEntry`. */
export interface SkipEntryOptions extends RequestOptions {
  /** Recorded on every member. */
  readonly reason?: string | undefined;
  /** Only returns what would happen. Default false. */
  readonly dryRun?: boolean | undefined;
}

/** The result of `PlacementClient.skipEntry`. */
export interface SkippedEntry {
  /** False if a member has applied the entry. The replicas that wait then fetch the leader's state instead. */
  readonly skipped: boolean;
  /** The name and size of the command. */
  readonly command: string;
  /** The members that skip the entry, or those that fetch the state. */
  readonly nodeIds: readonly NodeId[];
}

/** Options of `PlacementClient.compact`. */
export interface CompactNodeLogOptions extends RequestOptions {
  /** Keeps the entries after this index. Default: keeps as few entries as the node needs. */
  readonly upToIndex?: bigint | undefined;
  /** Also rewrite the files of the log and the store without their free pages. Default false. */
  readonly file?: boolean | undefined;
}

/** The state of a node's log after `PlacementClient.compact`. */
export interface CompactedNodeLog {
  readonly firstIndex: bigint;
  readonly fileBytes: bigint;
  readonly freeBytes: bigint;
  /** True if a rewrite of the file was requested but could not be done now. */
  readonly fileKept: boolean;
}
