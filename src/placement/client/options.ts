// Options of PlacementClient, and what it returns about leases and members.

import type { GroupId, NodeId } from "../../core/types.js";
import type { ClientTls } from "../../embed/tls.js";
import type { PeerDialer } from "../../services/leader/forwarding.js";

/** The client closes it with itself. */
export interface ClientDialer extends PeerDialer {
  close(): Promise<void>;
}

export interface PlacementClientOptions {
  /**
   * `host:port` of one or more nodes, as a list or with commas between them; one that answers is enough. Others are learned
   * from it in time.
   */
  readonly endpoints: string | readonly string[];
  /** How long a call may take, all attempts together. Default 5,000. */
  readonly deadlineMs?: number | undefined;
  /**
   * Send a write again although an earlier attempt may have been applied. The store applies it once: every attempt
   * carries the same number. Default true. With false, such a call throws with outcome `unknown`.
   */
  readonly retryUnknown?: boolean | undefined;
  /**
   * For a cluster with TLS; `{}` trusts the authorities that Node.js trusts. A function is asked anew for every
   * connection, so that renewed certificates need no restart. Default: no TLS.
   */
  readonly tls?: ClientTls | (() => ClientTls) | undefined;
  /**
   * Says who this client is, to nodes that have tokens; sent with every call, so only over TLS or a network that is
   * trusted. A function is asked anew for every call. Default: none.
   */
  readonly token?: string | (() => string | undefined) | undefined;
  /** Whose members, leader and logs the calls are about, where nodes have several groups. Default 0. */
  readonly group?: GroupId | undefined;
  /** How nodes are reached, instead of over the network: then neither `tls` nor `token` is used. Default: HTTP/2. */
  readonly dialer?: ClientDialer | undefined;
  /** In [0, 1); for jitter and the choice of the first endpoint. Default: `Math.random`. */
  readonly random?: (() => number) | undefined;
}

export interface RequestOptions {
  /** Greater than 0. Default: the client's. */
  readonly deadlineMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  readonly retryUnknown?: boolean | undefined;
}

export interface WriteConditions extends RequestOptions {
  /** Only if the key was last written at this revision; 0n: only if it does not exist. */
  readonly ifModRevision?: bigint | undefined;
}

export interface DeleteRangeOptions extends RequestOptions {
  /** Only if none of the keys was written after this revision: the one at which they were read. */
  readonly ifUnchangedSince?: bigint | undefined;
  /** Have what was deleted in the answer, which must then fit into one message. */
  readonly previousEntries?: boolean | undefined;
  /** The first keys in order, at most so many; 1 or more. Default: all. */
  readonly limit?: number | undefined;
}

export interface SetOptions extends WriteConditions {
  /** The key is deleted when this lease expires or is revoked. Default: it stays. */
  readonly leaseId?: bigint | undefined;
}

export interface GrantLeaseOptions extends RequestOptions {
  /** How long the keys outlive their holder: at least 1,000. */
  readonly ttlMs: number;
  /** An id that is not in use. By default, the store chooses a random one. */
  readonly id?: bigint | undefined;
}

export interface LeaseView {
  readonly id: bigint;
  readonly ttlMs: number;
  /** Until it expires, unless it is kept. */
  readonly remainingMs: number;
  readonly keys: number;
}

export interface ReadOptions extends RequestOptions {
  /**
   * Default `linearizable`: sees every write acknowledged before. `leaderLease`: the same, as far as clocks can be
   * trusted. `serializable`: whatever the asked node has.
   */
  readonly consistency?: "linearizable" | "leaderLease" | "serializable" | undefined;
  /** With `serializable`: not staler than this; 0 is as `linearizable`. Default: any age. */
  readonly maxStalenessMs?: number | undefined;
}

export interface RangeOptions extends ReadOptions {
  /** Entries per page, at most 10,000. Default 1,000. A page is also cut at about 4 MiB. */
  readonly limit?: number | undefined;
  readonly keysOnly?: boolean | undefined;
  /** `nextPageToken` of the page before. */
  readonly pageToken?: Uint8Array | undefined;
  /** As the store was at this revision. Default: as it is. */
  readonly revision?: bigint | undefined;
}

export interface ForceOptions extends RequestOptions {
  readonly force?: boolean | undefined;
}

export interface ClusterMember {
  readonly id: NodeId;
  readonly address: string;
  readonly learner: boolean;
}

export interface ClusterMembers {
  readonly members: readonly ClusterMember[];
  /** The index of the log entry that brought this membership about. */
  readonly index: bigint;
  /** A change of several members is under way. */
  readonly joint: boolean;
}

export interface ClusterLeader {
  /** Undefined: none is known. */
  readonly id: NodeId | undefined;
  readonly address: string;
  readonly term: bigint;
}

export interface WatchMetricsOptions {
  /** At most one response in this time. Default 1,000. */
  readonly intervalMs?: number | undefined;
  /** Ends the watch. */
  readonly signal?: AbortSignal | undefined;
}

export interface DownloadSnapshotOptions {
  /** Take a new snapshot first. Default false. */
  readonly take?: boolean | undefined;
  /** With `take`: the snapshot contains every write that was acknowledged before the call. This needs a leader. Default false. */
  readonly linearizable?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface CompactNodeLogOptions extends RequestOptions {
  /** Keep the entries after it. Default: as few as the node can do with. */
  readonly upToIndex?: bigint | undefined;
  /** Also rewrite the files of the log and the store without their free pages. Default false. */
  readonly file?: boolean | undefined;
}

export interface CompactedNodeLog {
  readonly firstIndex: bigint;
  readonly fileBytes: bigint;
  readonly freeBytes: bigint;
  /** The file was to be rewritten, and that could not be done now. */
  readonly fileKept: boolean;
}
