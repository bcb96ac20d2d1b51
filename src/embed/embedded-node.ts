// What a program has of the node that it embeds, and what its services are built from.

import type { Message } from "@bufbuild/protobuf";
import type { HandlerContext } from "@connectrpc/connect";
import type { GroupId } from "../core/types.js";
import type { HistogramView, NodeMetricsView } from "../node/metrics.js";
import type { Logger, StateMachine } from "../node/ports.js";
import type { RaftNode } from "../node/raft-node.js";
import type { TokenTable } from "../services/access/access-tokens.js";
import type { Identity } from "../services/access/authenticator.js";
import type { HostAndPort } from "../services/address.js";
import type { CommandFormatMonitor } from "../services/command-formats.js";
import type { LeaderCalls } from "../services/leader/leader-calls.js";
import type { MembershipCalls } from "../services/membership/membership-calls.js";
import type { LmdbStorageStats } from "../storage/lmdb-storage.js";
import type { TransportMetricsView } from "../transport/transport-metrics.js";
import type { CertificateExpiry } from "./certificate-expiry.js";
import type { StateCallOptions, StateReadOptions, WriteResult } from "./group/state-calls.js";
import type { OpenFilesView } from "./host/monitoring/open-files.js";
import type { AdapterOptions, MountOptions } from "./mount/adapter-options.js";
import type { DialledRpcView } from "./peer-dialer.js";

/** What the process counts, whatever runs in it. */
export interface ProcessMetricsView {
  /** Per peer and RPC; its type says which of etcd's names stands for what. */
  readonly transport: TransportMetricsView;
  /** Calls that were passed on to the leader, and others between nodes that are not raft's. */
  readonly forwarded: readonly DialledRpcView[];
  /** How much later than due a timer of this process fired, sampled every 50 ms. */
  readonly eventLoopDelay: HistogramView;
  /** Files and connections of this process; absent where the system does not say. */
  readonly openFiles?: OpenFilesView | undefined;
  /** When this node's certificates end; absent without TLS. */
  readonly certificates?: CertificateExpiry | undefined;
}

/** A copy of everything that is counted, for an exporter or a status page. */
export interface EmbedMetricsView extends ProcessMetricsView {
  readonly node: NodeMetricsView;
  /** The log's file and its writer; each batch is one fsync. */
  readonly log: LmdbStorageStats;
}

/** What services are built from. */
export interface EmbedContext<M extends StateMachine> {
  readonly node: RaftNode;
  readonly stateMachine: M;
  /** Has calls done at the leader, from any node. */
  readonly calls: LeaderCalls;
  /** Which commands all members can read, for a state machine that has `commandFormats`. */
  readonly formats: Pick<CommandFormatMonitor, "require">;
  /** Changes of membership, as RaftAdminService makes them. */
  readonly membershipCalls: MembershipCalls;
  /** Where clients reach each member, by its address in the membership. Asks the others now and then; never fails. */
  readonly clientsAddresses: () => Promise<ReadonlyMap<string, string>>;
  readonly logger: Logger;
  /** Those that the node knows now; undefined: it has none. */
  readonly tokens: () => Pick<TokenTable, "find"> | undefined;
  /**
   * For a unary call that has taken its time before it changes something: its caller may have lost the right to it meanwhile.
   * @throws ConnectError that the caller is to get
   */
  readonly reauthorize: (context: HandlerContext, request: Message) => void;
  /** Returns the caller of an accepted call. @throws ServiceError `unauthenticated` if its token is no longer valid */
  readonly identify: (context: HandlerContext) => Identity;
  /** Never waits; takes some microseconds. */
  readonly metrics: () => EmbedMetricsView;
}

/** The member of a group that runs here. */
export interface RaftGroup<M extends StateMachine> extends EmbedContext<M> {
  /** 0 in a process with a single group. */
  readonly groupId: GroupId;
  /**
   * Writes a command, on whichever node this is: has it done by the leader and waits out elections. Resolves with what the state
   * machine returned, when the command is on the disks of a majority and applied at the leader.
   * @throws RaftNodeError whose `mayBeApplied` says whether the command can be sent again; `code` says why:
   *   `noLeader`: none was found in time. `outcomeUnknown`, `deadlineExceeded`, `aborted`, `nodeStopped`: the command may be
   *   applied, now or later. `inboxFull`, `noSpace`, `tooLarge`, `invalidArgument`, `notMember`: as they say.
   */
  write(command: Uint8Array | string, options?: StateCallOptions): Promise<WriteResult>;
  /**
   * Calls `reader` with the state machine of this node when that contains every write that was acknowledged before, on any
   * node, and resolves with what it returns. Elections are waited out.
   * @throws RaftNodeError: `noLeader`, `deadlineExceeded`, `aborted`, `nodeStopped`, `notMember`; what `reader` throws.
   */
  read<T>(reader: (stateMachine: M) => T | Promise<T>, options?: StateReadOptions): Promise<T>;
}

/** What a program has of the process that runs its groups. */
export interface RunningProcess extends AsyncDisposable {
  /** Where the listeners are bound. With `listen: false`, `address` is the advertised address. */
  readonly address: HostAndPort;
  readonly httpAddress: HostAndPort | undefined;
  readonly clientsAddress: HostAndPort | undefined;
  /**
   * Returns the options with which your own HTTP/2 server serves this node, as in
   * `http2.createServer(connectNodeAdapter(replica.adapterOptions()))`. Use it with `listen: false`.
   */
  adapterOptions(options?: MountOptions): AdapterOptions;
  /**
   * Reads the certificates again now; it happens by itself every `tls.reloadIntervalMs`. Resolves with
   * whether they were renewed; files that do not fit together are logged and change nothing.
   */
  reloadTls(): Promise<boolean>;
  /** Reads the tokens again now, as happens by itself every `access.reloadIntervalMs`. Resolves with whether they are new. */
  reloadAccess(): Promise<boolean>;
  /**
   * Transfers leadership, lets open calls end, and closes everything; a second call waits for the first.
   * What the disk holds is complete at any moment: a process that is killed instead loses nothing either. `await using` calls it.
   */
  close(): Promise<void>;
}

export interface EmbeddedNode<M extends StateMachine> extends RaftGroup<M>, RunningProcess {}
