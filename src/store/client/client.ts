// The client of the placement center.

import { cancellable } from "../../client/abort.js";
import type {
  ClusterLeader,
  ClusterMember,
  ClusterMembers,
  CompactedNodeLog,
  CompactNodeLogOptions,
  DeleteRangeOptions,
  DownloadSnapshotOptions,
  ForceOptions,
  GrantLeaseOptions,
  LeaseView,
  PlacementClientOptions,
  RangeOptions,
  ReadOptions,
  RequestOptions,
  SetOptions,
  SkipEntryOptions,
  SkippedEntry,
  WatchMetricsOptions,
  WriteConditions,
} from "../../client/options.js";
import { Auth } from "../../gen/etcd/rpc_pb.js";
import type { SnapshotInfo } from "../../gen/raftnode/admin_pb.js";
import { KvService } from "../../gen/raftnode/kv_pb.js";
import type { MetricsResponse } from "../../gen/raftnode/metrics_pb.js";
import type { Defined, Having } from "../../protocol/mistake.js";
import { withJson, withShallowJson } from "../../raft/core/json-view.js";
import { plainOptions } from "../../raft/core/plain-options.js";
import type { NodeId } from "../../raft/core/types.js";
import { rejectLaterInMethods } from "../../util/next-turn.js";
import { systemClock } from "../../util/system-clock.js";
import { ClientChannel } from "./channel.js";
import { ClusterAdministration } from "./cluster-administration.js";
import { type KeySelection, type KeySpace, WHOLE_STORE } from "./key-space.js";
import {
  compareMessage,
  type DeletedRange,
  deletedRange,
  deletionRequest,
  type KeyedEntry,
  type KvEntry,
  keyedEntries,
  kvEntry,
  levelOf,
  operationMessage,
  type RangePage,
  type Txn,
  type TxnOutcome,
  txnOutcome,
} from "./kv.js";
import type { Lease } from "./lease.js";
import { ClientLeases } from "./leases.js";
import { acquireLock, type Lock, type LockOptions, observeLock } from "./lock.js";
import { requireBounds, requireConditions, requireWholeTxn } from "./slips.js";
import type { SnapshotPart } from "./snapshot.js";
import { toBytes, type ValueInput } from "./values.js";
import { type WatchClientOptions, type WatchUpdate, watchKeys } from "./watch.js";

export type * from "../../client/options.js";
export type { KvEntry } from "./kv.js";

/** A subset of the store's keys, as created by `PlacementClient.namespace`. */
export interface ClientNamespace {
  /** The client whose connections are used. */
  readonly parent: PlacementClient;
  /** The prefix of all keys, appended to the parent's prefix. */
  readonly prefix: string;
}

/**
 * A client of the placement center. It follows the leader, fails over to other nodes, and retries a call only if that cannot
 * apply it twice.
 */
export class PlacementClient implements AsyncDisposable {
  readonly #channel: ClientChannel;
  readonly #space: KeySpace;
  readonly #parent: PlacementClient | undefined;
  readonly #administration: ClusterAdministration;
  readonly #leases: ClientLeases;

  static {
    rejectLaterInMethods(systemClock, PlacementClient.prototype);
  }

  /**
   * Creates a client. It connects on the first call.
   * @throws PlacementConfigInvalid for a malformed endpoint; TlsConfigInvalid for unusable certificates.
   */
  constructor(options: PlacementClientOptions | ClientNamespace) {
    if ("parent" in options) {
      this.#parent = options.parent;
      this.#channel = options.parent.#channel;
      this.#space = options.parent.#space.part(options.prefix);
      this.#leases = new ClientLeases(this.#channel, options.parent.#leases);
    } else {
      this.#channel = new ClientChannel(options);
      this.#space = WHOLE_STORE;
      this.#leases = new ClientLeases(this.#channel, undefined);
    }
    this.#administration = new ClusterAdministration(this.#channel);
  }

  /**
   * Returns a client that adds `prefix` to all keys, also those of locks and elections, and strips it from results. Members, leases
   * and snapshots still belong to the whole cluster. The new client shares this client's connections, so closing it only stops
   * renewing its own leases.
   */
  namespace(prefix: string): PlacementClient {
    return new PlacementClient({ parent: this, prefix });
  }

  /** The addresses that this client uses: the configured endpoints, plus the members that it has discovered. */
  get endpoints(): readonly string[] {
    return this.#channel.nodes.endpoints;
  }

  /**
   * Sets a key. Resolves once the write is durable on a majority and applied, or with `refused` if the condition does not hold.
   * `modRevision` is the key's revision after the call, or 0n if the key does not exist.
   * @throws PlacementError
   */
  async set<Given extends Having<"ifModRevision">>(
    key: string,
    value: ValueInput,
    options?: SetOptions & Defined<"ifModRevision", Given>,
  ): Promise<{ revision: bigint; refused: boolean; modRevision: bigint }> {
    requireConditions(options, "ifModRevision");
    const ifModRevision = options?.ifModRevision;
    const request = {
      key: this.#space.toStored(key),
      value: toBytes(value),
      leaseId: options?.leaseId ?? 0n,
      ...(ifModRevision !== undefined && {
        condition: { case: "ifModRevision", value: ifModRevision } as const,
      }),
    };
    const { revision, refused, modRevision } = await this.#channel.write(
      KvService.method.set,
      request,
      options,
    );
    return withJson({ revision, refused, modRevision });
  }

  /**
   * Deletes a key.
   * @throws PlacementError
   */
  async delete<Given extends Having<"ifModRevision">>(
    key: string,
    options?: WriteConditions & Defined<"ifModRevision", Given>,
  ): Promise<{ deleted: boolean; revision: bigint; refused: boolean }> {
    requireConditions(options, "ifModRevision");
    const ifModRevision = options?.ifModRevision;
    const request = { key: this.#space.toStored(key), ...(ifModRevision !== undefined && { ifModRevision }) };
    const { deleted, revision, refused } = await this.#channel.write(
      KvService.method.delete,
      request,
      options,
    );
    return withJson({ deleted, revision, refused });
  }

  /**
   * Deletes every selected key in a single revision.
   * @throws PlacementError `tooLarge` if there are too many keys for one revision. Set a `limit` and repeat while `more` is true.
   */
  async deleteRange<Given extends Having<"ifUnchangedSince">>(
    keys: KeySelection,
    options?: DeleteRangeOptions & Defined<"ifUnchangedSince", Given>,
  ): Promise<DeletedRange> {
    const request = deletionRequest(keys, options ?? {}, this.#space);
    requireConditions(options, "ifUnchangedSince");
    requireBounds(keys);
    const response = await this.#channel.write(KvService.method.deleteRange, request, options);
    return withShallowJson(deletedRange(response, this.#space));
  }

  /**
   * Evaluates the comparisons, then runs the `success` or the `failure` steps atomically, in a single revision.
   * @throws PlacementError
   */
  async txn(txn: Txn, options?: RequestOptions): Promise<TxnOutcome> {
    const { compare = [], success = [], failure = [] } = txn;
    const request = {
      compare: compare.map((comparison) => compareMessage(comparison, this.#space)),
      success: success.map((step) => operationMessage(step, this.#space)),
      failure: failure.map((step) => operationMessage(step, this.#space)),
    };
    requireWholeTxn(txn, options);
    const response = await this.#channel.write(KvService.method.txn, request, options);
    return withJson(txnOutcome(response, this.#space));
  }

  /**
   * Returns the entry for a key, or undefined if the key does not exist.
   * @throws PlacementError
   */
  async get(key: string, options?: ReadOptions): Promise<KvEntry | undefined> {
    const request = { key: this.#space.toStored(key), ...levelOf(options) };
    const response = await this.#channel.readStore(KvService.method.get, request, options);
    return response.found ? withJson(kvEntry(response)) : undefined;
  }

  /**
   * Returns whether a key exists.
   * @throws PlacementError
   */
  async exists(key: string, options?: ReadOptions): Promise<boolean> {
    const request = { key: this.#space.toStored(key), ...levelOf(options) };
    const response = await this.#channel.readStore(KvService.method.exists, request, options);
    return response.exists;
  }

  /**
   * Returns one page of keys, ordered by their UTF-8 bytes.
   * @throws PlacementError `compacted` if the requested revision, or that of the previous page, is no longer kept.
   */
  async range(keys: KeySelection, options?: RangeOptions): Promise<RangePage> {
    const { limit = 0, keysOnly = false, pageToken = new Uint8Array(), revision = 0n } = options ?? {};
    const request = {
      range: this.#space.range(keys),
      limit,
      keysOnly,
      pageToken,
      revision,
      ...levelOf(options),
    };
    const response = await this.#channel.readStore(KvService.method.range, request, options);
    const isLast = response.nextPageToken.length === 0;
    return withShallowJson({
      entries: withShallowJson(keyedEntries(response.entries, this.#space)),
      revision: response.revision,
      nextPageToken: isLast ? undefined : response.nextPageToken,
    });
  }

  /**
   * Iterates over every selected key, fetching pages at a single revision.
   * @throws PlacementError in the same cases as `range`
   */
  entries(keys: KeySelection, options?: RangeOptions): AsyncGenerator<KeyedEntry> {
    return cancellable(options?.signal, ({ signal }) =>
      this.#entries(keys, { ...plainOptions(options), signal }),
    );
  }

  async *#entries(keys: KeySelection, options: RangeOptions): AsyncGenerator<KeyedEntry> {
    let page = await this.range(keys, options);
    yield* page.entries;
    while (page.nextPageToken !== undefined) {
      page = await this.range(keys, { ...options, pageToken: page.nextPageToken });
      yield* page.entries;
    }
  }

  /**
   * Watches the selected keys. Changes arrive in order and exactly once, even if nodes fail. The first update is a progress
   * notification, which confirms that the watch is established. The watch ends when the signal aborts or the client closes.
   * @throws PlacementError `compacted` if the changes since `fromRevision` are no longer kept.
   */
  watch(keys: KeySelection, options: WatchClientOptions = {}): AsyncGenerator<WatchUpdate> {
    const { nodes, monitor, openingWatches: opening } = this.#channel;
    const context = { nodes, probes: monitor, opening, space: this.#space };
    return cancellable(options.signal, ({ signal }) => watchKeys(context, keys, options, signal));
  }

  /**
   * Grants a lease that renews itself and keeps the process alive until it is revoked or this client is closed. Keys set with its
   * `id` are deleted when it ends.
   * @throws PlacementError `leaseExists` if the requested id is taken. If the outcome is `applied`, the lease exists but is not
   *   renewed.
   */
  grantLease(options: GrantLeaseOptions): Promise<Lease> {
    return this.#leases.grant(options);
  }

  /**
   * Renews an existing lease now and keeps renewing it, as `grantLease` does.
   * @throws PlacementError `leaseNotFound`
   */
  keepLease(id: bigint, options?: RequestOptions): Promise<Lease> {
    return this.#leases.keep(id, options);
  }

  /**
   * Revokes a lease and deletes its keys. Resolves with whether the lease existed.
   * @throws PlacementError
   */
  revokeLease(id: bigint, options?: RequestOptions): Promise<boolean> {
    return this.#leases.revoke(id, options);
  }

  /**
   * Lists all leases, ordered by id.
   * @throws PlacementError
   */
  leases(options?: RequestOptions): Promise<readonly LeaseView[]> {
    return this.#leases.list(options);
  }

  /**
   * Acquires a lock. Waiters are served in arrival order. The lock's keys are stored under `name/`.
   * @throws PlacementError, or the abort reason of `signal`
   */
  lock(name: string, options: LockOptions = {}): Promise<Lock> {
    return acquireLock(this, name, "", options, this.#channel.nodes.closing);
  }

  /** Waits until this candidate wins the election. It works like `lock`, with a value that `observe` returns. */
  campaign(name: string, value: ValueInput, options: LockOptions = {}): Promise<Lock> {
    return acquireLock(this, name, value, options, this.#channel.nodes.closing);
  }

  /**
   * Yields the current holder of a lock or election, then every change, until the signal aborts. Yields undefined if there is no
   * holder.
   */
  observe(name: string, signal?: AbortSignal): AsyncGenerator<KeyedEntry | undefined> {
    return cancellable(signal, (ending) => observeLock(this, name, ending.signal));
  }

  /**
   * Logs in as a user of the store and returns a token for the `token` option. The token expires after a few hours.
   * @throws PlacementError `invalidArgument` if the password is wrong or the store has no users
   */
  async login(user: string, password: string, options?: RequestOptions): Promise<string> {
    const request = { name: user, password };
    const { token } = await this.#channel.read(Auth.method.authenticate, request, options);
    return token;
  }

  /**
   * Returns the members as known to the responding node.
   * @throws PlacementError
   */
  members(options?: RequestOptions): Promise<ClusterMembers & { readonly clusterId: string }> {
    return this.#administration.members(options);
  }

  /**
   * Returns the leader as known to the responding node.
   * @throws PlacementError
   */
  leader(options?: RequestOptions): Promise<ClusterLeader> {
    return this.#administration.leader(options);
  }

  /**
   * Returns one node's metrics. No other node is contacted.
   * @throws PlacementError
   */
  metrics(endpoint: string, options?: RequestOptions): Promise<MetricsResponse> {
    return this.#administration.metrics(endpoint, options);
  }

  /**
   * Yields one node's metrics immediately, then after every interval in which they changed, until the signal aborts.
   * @throws PlacementError if the node is or becomes unreachable
   */
  watchMetrics(endpoint: string, options?: WatchMetricsOptions): AsyncGenerator<MetricsResponse> {
    return this.#administration.watchMetrics(endpoint, options);
  }

  /**
   * Initializes a cluster from the node at `endpoint` and the other members, all of which must be waiting with an empty log.
   * @throws PlacementError if the node already belongs to a cluster
   */
  initialize(
    endpoint: string,
    members: readonly ClusterMember[],
    options?: RequestOptions,
  ): Promise<ClusterMembers> {
    return this.#administration.initialize(endpoint, members, options);
  }

  /**
   * Adds a node as a learner.
   * @throws PlacementError `membershipRefused` if no node responds at the address, unless `force` is set.
   */
  addLearner(id: NodeId, address: string, options?: ForceOptions): Promise<ClusterMembers> {
    return this.#administration.addLearner(id, address, options);
  }

  /**
   * Changes a member's address.
   * @throws PlacementError `membershipRefused` if no node responds at the address, unless `force` is set.
   */
  updateAddress(id: NodeId, address: string, options?: ForceOptions): Promise<ClusterMembers> {
    return this.#administration.updateAddress(id, address, options);
  }

  /**
   * Replaces the current members with `members` in one step. An existing member keeps its address if the given one is empty.
   * @throws PlacementError `membershipRefused` if new voters lag, addresses do not respond, or the responding voters are not a
   *   majority, unless `force` is set.
   */
  changeMembership(members: readonly ClusterMember[], options?: ForceOptions): Promise<ClusterMembers> {
    return this.#administration.changeMembership(members, options);
  }

  /**
   * Makes one node take a snapshot of its state now.
   * @throws PlacementError
   */
  takeSnapshot(endpoint: string, options?: RequestOptions): Promise<SnapshotInfo | undefined> {
    return this.#administration.takeSnapshot(endpoint, options);
  }

  /**
   * Downloads one node's newest snapshot, or a new one if `take` is set. Yields its description first, then its bytes in order.
   * It ends normally only if the whole snapshot arrived with the announced checksum.
   * @throws PlacementError, with `snapshotDamaged` if the data does not match the description
   */
  downloadSnapshot(endpoint: string, options?: DownloadSnapshotOptions): AsyncGenerator<SnapshotPart> {
    return this.#administration.downloadSnapshot(endpoint, options);
  }

  /**
   * Makes one node compact its log, as far as allowed or up to an index. With `file`, it also releases the free pages of its
   * file.
   * @throws PlacementError
   */
  compact(endpoint: string, options?: CompactNodeLogOptions): Promise<CompactedNodeLog> {
    return this.#administration.compact(endpoint, options);
  }

  /**
   * Makes all replicas skip an entry in front of which they wait, because it has killed their nodes repeatedly.
   * @throws PlacementError `membershipRefused` unless every member responds
   */
  skipEntry(index: bigint, options?: SkipEntryOptions): Promise<SkippedEntry> {
    return this.#administration.skipEntry(index, options);
  }

  /**
   * Promotes a learner to a voter.
   * @throws PlacementError `membershipRefused` while the learner lags, unless `force` is set.
   */
  promote(id: NodeId, options?: ForceOptions): Promise<ClusterMembers> {
    return this.#administration.promote(id, options);
  }

  /**
   * Removes a member.
   * @throws PlacementError `membershipRefused` if the remaining members would lack a responsive majority, unless `force` is set.
   */
  remove(id: NodeId, options?: ForceOptions): Promise<ClusterMembers> {
    return this.#administration.remove(id, options);
  }

  /**
   * Transfers leadership to `to`, or to the most up-to-date voter. Resolves with the new leader's id.
   * @throws PlacementError
   */
  transfer(to?: NodeId, options?: RequestOptions): Promise<NodeId> {
    return this.#administration.transfer(to, options);
  }

  /**
   * Closes the client, giving calls in flight a short time to finish. Leases are no longer renewed, and their keys are deleted
   * when they expire. `await using` calls this method.
   */
  async close(): Promise<void> {
    this.#leases.close();
    if (this.#parent === undefined) await this.#channel.nodes.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
