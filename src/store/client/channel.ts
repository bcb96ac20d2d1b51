// Sends a PlacementClient's reads and writes, and numbers the writes. Shared by a client and its namespaces.

import type {
  DescMessage,
  DescMethodUnary,
  Message,
  MessageInitShape,
  MessageShape,
} from "@bufbuild/protobuf";
import type { GenMessage } from "@bufbuild/protobuf/codegenv2";
import type { Transport, UnaryResponse } from "@connectrpc/connect";
import { clientDialer } from "../../client/client-dialer.js";
import { NodeMonitor } from "../../client/cluster/node-monitor.js";
import { UnaryAttempts } from "../../client/cluster/unary-attempts.js";
import { PlacementConfigInvalid, parseAddress, parseEndpoints } from "../../client/endpoints.js";
import { clientError, failureOf, PlacementError } from "../../client/error.js";
import { type CallLimits, type CallPlan, Failover, type Send } from "../../client/failover.js";
import { clusterIdProblem } from "../../client/known-cluster.js";
import { KnownNodes } from "../../client/known-nodes.js";
import { CLIENT_OPTIONS, checkSpellingOfOptions } from "../../client/misspelt-options.js";
import type { PlacementClientOptions, RequestOptions } from "../../client/options.js";
import { warnOfSwitch } from "../../client/switch-warning.js";
import { WriteIds } from "../../client/write-ids.js";
import { ReadConsistency } from "../../gen/raftnode/common_pb.js";
import { KvService } from "../../gen/raftnode/kv_pb.js";
import { plainOptions } from "../../raft/core/plain-options.js";
import type { Cancel } from "../../util/clock.js";
import { shown } from "../../util/shown.js";
import { SnapshotStreamInvalid } from "./snapshot.js";
import { OpeningWatches } from "./watch.js";

/** The longest that a first write waits for the store's revision, in milliseconds and as a share of its deadline. */
const REVISION_TIMEOUT_MS = 500;
const REVISION_TIMEOUT_SHARE = 0.5;

const READ: CallPlan = { changes: false, retryUnknown: false };
const REPEATABLE_WRITE: CallPlan = { changes: true, retryUnknown: true };
const ONE_SHOT_WRITE: CallPlan = { changes: true, retryUnknown: false };

/** Sends a call to this node only. */
type OneNode = { readonly endpoint: string };
type StoreResponse = Message & { readonly revision: bigint };

export class ClientChannel {
  readonly nodes: KnownNodes;
  readonly monitor: NodeMonitor;
  readonly failover: Failover;
  readonly openingWatches = new OpeningWatches();
  readonly #retryUnknown: boolean;
  readonly #writeIds = new WriteIds();

  /** @throws PlacementConfigInvalid, TlsConfigInvalid */
  constructor(options: PlacementClientOptions) {
    checkSpellingOfOptions(options, CLIENT_OPTIONS);
    const endpoints = parseEndpoints(options.endpoints);
    const { clusterId, deadlineMs = 5_000, group = 0n, random = Math.random } = options;
    if (!(deadlineMs > 0)) {
      throw new PlacementConfigInvalid(`deadlineMs must be greater than 0, got ${shown(deadlineMs)}`);
    }
    const problem = clusterIdProblem(clusterId);
    if (problem !== undefined) throw new PlacementConfigInvalid(problem);
    const dialer = options.dialer ?? clientDialer(options);
    this.nodes = new KnownNodes({
      endpoints,
      dialer,
      group,
      random,
      learnsMembers: true,
      clusterId,
      onSwitch: warnOfSwitch,
    });
    this.monitor = new NodeMonitor(this.nodes);
    this.failover = new Failover(this.nodes, this.monitor, deadlineMs);
    this.#retryUnknown = options.retryUnknown ?? true;
  }

  read<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    options: CallLimits | undefined,
    node?: OneNode,
  ): Promise<MessageShape<O>> {
    return this.#call({ ...READ, ...node }, method, request, options);
  }

  /** Runs a read whose response carries the store's revision, and remembers that revision. */
  async readStore<I extends DescMessage, R extends StoreResponse>(
    method: DescMethodUnary<I, GenMessage<R>>,
    request: MessageInitShape<I>,
    options: CallLimits | undefined,
  ): Promise<R> {
    const response = await this.read(method, request, options);
    this.#writeIds.learnRevision(response.revision);
    return response;
  }

  /** Adds a write id to the request, so that the store applies it only once. */
  async write<I extends DescMessage, R extends StoreResponse>(
    method: DescMethodUnary<I, GenMessage<R>>,
    request: MessageInitShape<I>,
    options: RequestOptions | undefined,
  ): Promise<R> {
    const ids = this.#writeIds;
    const plan = (options?.retryUnknown ?? this.#retryUnknown) ? REPEATABLE_WRITE : ONE_SHOT_WRITE;
    // All steps of the write share one deadline.
    const limits = { deadlineMs: options?.deadlineMs, signal: options?.signal, startedMs: performance.now() };
    if (ids.knownRevision === 0n) await this.#learnAnyRevision(limits);
    for (let isRenumbered = false; ; isRenumbered = true) {
      const writeId = ids.begin();
      let refusal: PlacementError;
      try {
        const { message } = await this.#send(plan, method, { ...request, writeId }, limits);
        ids.learnWriteRevision(writeId, message.revision);
        return message;
      } catch (error) {
        const isForgotten = error instanceof PlacementError && error.reason === "sessionExpired";
        if (isRenumbered || !isForgotten || error.outcome !== "notApplied") throw error;
        refusal = error;
      } finally {
        ids.end(writeId);
      }
      // No attempt can have been applied, so it is safe to resend with a new write id and the newest revision.
      // An empty transaction is ordered after the rejected write, and needs only write permission.
      await this.readStore(KvService.method.txn, {}, limits);
      if (!this.failover.hasTimeToRepeatChange(limits)) throw refusal;
    }
  }

  /**
   * Asks a node for the store's revision. Write ids include it, so that a store that has dropped other clients' sessions can
   * recognise this client as new. A failure or a lagging node does no harm.
   */
  async #learnAnyRevision(options: CallLimits): Promise<void> {
    const wholeMs = options.deadlineMs ?? this.failover.deadlineMs;
    const deadlineMs = Math.min(wholeMs * REVISION_TIMEOUT_SHARE, REVISION_TIMEOUT_MS);
    const plan = { ...READ, once: true };
    const request = { revisionOnly: true, consistency: ReadConsistency.SERIALIZABLE };
    try {
      const { revision } = await this.#call(plan, KvService.method.exists, request, {
        ...plainOptions(options),
        deadlineMs,
      });
      this.#writeIds.learnRevision(revision);
    } catch {
      // If the write needs a revision, its own response will say so.
    }
  }

  /** Runs a change that has no write id, and so is retried only if it was certainly not applied. */
  administer<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    options: RequestOptions | undefined,
    node?: OneNode,
  ): Promise<MessageShape<O>> {
    return this.#call({ ...ONE_SHOT_WRITE, ...node }, method, request, options);
  }

  #call<I extends DescMessage, O extends DescMessage>(
    plan: CallPlan,
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    options: CallLimits | undefined,
  ): Promise<MessageShape<O>> {
    if (isForOneNode(plan)) parseAddress(plan.endpoint, "endpoint");
    return this.#send(plan, method, request, options).then(({ message }) => message);
  }

  #send<I extends DescMessage, O extends DescMessage>(
    plan: CallPlan,
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    limits: CallLimits | undefined,
  ): Promise<UnaryResponse<I, O>> {
    const send: Send<UnaryResponse<I, O>> = (transport, { signal, timeoutMs, headers }) =>
      transport.unary(method, signal, timeoutMs, headers, request);
    const mayMove = (!plan.changes || plan.retryUnknown) && plan.endpoint === undefined;
    return mayMove ? this.#runMovable(plan, limits, send) : this.failover.run(plan, limits, send);
  }

  /** Leaves a node early if another is better. A silent node may only be busy, so it is left to the attempt's timeout. */
  #runMovable<T>(plan: CallPlan, limits: CallLimits | undefined, send: Send<T>): Promise<T> {
    const attempts = new UnaryAttempts<T>([], () => false, false);
    const watched: Send<T> = (transport, options, endpoint) => {
      let stop: Cancel | undefined;
      const response = attempts.run(endpoint, (leave) => {
        const sent = send(transport, options, endpoint);
        stop = this.monitor.attempts.watch(endpoint, (trouble) => trouble !== "silent" && leave(trouble));
        return sent;
      });
      return response.finally(stop);
    };
    return this.failover
      .run(plan, limits, (...attempt) => attempts.lateResponse ?? watched(...attempt))
      .finally(() => attempts.end());
  }

  /** @param signal the caller's signal, which `open` listens to */
  async *stream<T>(
    endpoint: string,
    signal: AbortSignal | undefined,
    open: (transport: Transport, headers: KnownNodes["headers"]) => AsyncIterable<T>,
  ): AsyncGenerator<T> {
    parseAddress(endpoint, "endpoint");
    try {
      yield* open(this.nodes.dial(endpoint), this.nodes.namedNodeHeaders);
    } catch (error) {
      if (this.nodes.isClosed || signal?.aborted === true) {
        const why = this.nodes.isClosed ? "the client was closed" : "the caller cancelled the call";
        throw new PlacementError(why, "aborted", "notApplied", endpoint, error);
      }
      if (error instanceof SnapshotStreamInvalid) {
        throw new PlacementError(error.message, "snapshotDamaged", "notApplied", endpoint, error);
      }
      const failure = failureOf(error, endpoint, false, this.nodes.neverSent);
      throw clientError("", this.nodes.withAdvice(failure), "notApplied");
    }
  }
}

/** Also true for an endpoint that a JavaScript caller omitted, so that the call is rejected instead of sent to any node. */
function isForOneNode(plan: CallPlan): plan is CallPlan & OneNode {
  return "endpoint" in plan;
}
