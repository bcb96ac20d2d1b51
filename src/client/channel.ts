// A client's connections to the nodes, the calls over them, and the ids of its writes. Shared by a client and its namespaces.

import type {
  DescMessage,
  DescMethodUnary,
  Message,
  MessageInitShape,
  MessageShape,
} from "@bufbuild/protobuf";
import type { GenMessage } from "@bufbuild/protobuf/codegenv2";
import type { Transport } from "@connectrpc/connect";
import PQueue from "p-queue";
import { KvService, ReadConsistency } from "../gen/service_pb.js";
import type { PeerDialer } from "../services/leader/forwarding.js";
import { callUnary } from "../services/unary.js";
import { type CallLimits, type CallPlan, ClientCalls, memberAddresses } from "./calls.js";
import { groupDialer } from "./connections/group-dialer.js";
import { IdleConnections } from "./connections/idle-connections.js";
import { ConnectDialer, type ConnectDialerOptions } from "./connections/peer-dialer.js";
import { authorizationHeader, tlsForConnections } from "./credentials.js";
import { PlacementConfigInvalid, parseAddress, parseEndpoints } from "./endpoints.js";
import { failureOf, PlacementError } from "./error.js";
import type { ClientDialer, PlacementClientOptions, RequestOptions } from "./options.js";
import { SnapshotStreamInvalid } from "./snapshot.js";
import type { WatchContext } from "./watch.js";
import { WriteIds } from "./write-ids.js";

/** The longest that a first write waits for the store's revision, in milliseconds and as a share of its deadline. */
const REVISION_TIMEOUT_MS = 500;
const REVISION_TIMEOUT_SHARE = 0.5;
/** Maximum number of watches waiting for their first response at the same time. */
const MAX_OPENING_WATCHES = 64;

/** Sends a call to this node only. */
type OneNode = { readonly endpoint: string };
type StoreResponse = Message & { readonly revision: bigint };

export class ClientChannel {
  readonly calls: ClientCalls;
  readonly random: () => number;
  /** The default deadline, for calls that do not set one. */
  readonly deadlineMs: number;
  readonly #connections: ClientDialer;
  /** Dials a single group over `#connections`. */
  readonly #dialer: PeerDialer;
  readonly #retryUnknown: boolean;
  readonly #writeIds = new WriteIds();
  readonly #openingWatches = new PQueue({ concurrency: MAX_OPENING_WATCHES });
  #watchRespondedMs = Number.NEGATIVE_INFINITY;

  /** @throws PlacementConfigInvalid, TlsConfigInvalid */
  constructor(options: PlacementClientOptions) {
    const endpoints = parseEndpoints(options.endpoints);
    const { deadlineMs = 5_000 } = options;
    if (!(deadlineMs > 0)) {
      throw new PlacementConfigInvalid(`deadlineMs must be greater than 0, got ${deadlineMs}`);
    }
    this.#connections = options.dialer ?? newConnections(options);
    this.#dialer = groupDialer(this.#connections, options.group ?? 0n);
    this.#retryUnknown = options.retryUnknown ?? true;
    this.random = options.random ?? Math.random;
    this.deadlineMs = deadlineMs;
    this.calls = new ClientCalls({
      endpoints,
      dialer: this.#dialer,
      deadlineMs,
      random: this.random,
      membersOf: memberAddresses,
    });
  }

  get watchContext(): Omit<WatchContext, "space"> {
    return {
      endpoints: () => this.calls.endpoints,
      dialer: this.#dialer,
      opening: this.#openingWatches,
      respondedMs: () => this.#watchRespondedMs,
      random: this.random,
      isClosed: () => this.calls.closed,
      onResponse: (endpoint, isFirst) => {
        if (isFirst) this.#watchRespondedMs = performance.now();
        this.calls.refreshMembersWhenDue(endpoint, isFirst);
      },
    };
  }

  async close(): Promise<void> {
    this.calls.close();
    await this.#connections.close();
  }

  read<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    options: CallLimits | undefined,
    node?: OneNode,
  ): Promise<MessageShape<O>> {
    return this.#call({ changes: false, retryUnknown: false, ...node }, method, request, options);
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
    // All steps of the write share one deadline.
    const limited = { ...options, startedMs: performance.now() };
    if (this.#writeIds.knownRevision === 0n) await this.#learnAnyRevision(limited);
    let refusal: PlacementError;
    try {
      return await this.#writeNumbered(method, request, limited);
    } catch (error) {
      const isForgotten = error instanceof PlacementError && error.reason === "sessionExpired";
      if (!isForgotten || error.outcome !== "notApplied") throw error;
      refusal = error;
    }
    // No earlier attempt can have been applied, so it is safe to resend with a new write id and the newest revision.
    // An empty transaction is ordered after the rejected write, and needs only write permission.
    await this.readStore(KvService.method.txn, {}, limited);
    if (!this.calls.hasTimeToRepeatChange(limited)) throw refusal;
    return await this.#writeNumbered(method, request, limited);
  }

  async #writeNumbered<I extends DescMessage, R extends StoreResponse>(
    method: DescMethodUnary<I, GenMessage<R>>,
    request: MessageInitShape<I>,
    options: RequestOptions & CallLimits,
  ): Promise<R> {
    const retryUnknown = options.retryUnknown ?? this.#retryUnknown;
    const { writeId, end } = this.#writeIds.begin();
    try {
      const response = await this.#call(
        { changes: true, retryUnknown },
        method,
        { ...request, writeId },
        options,
      );
      this.#writeIds.learnWriteRevision(writeId, response.revision);
      return response;
    } finally {
      end();
    }
  }

  /**
   * Asks a node for the store's revision. Write ids include it, so that a store that has dropped other clients' sessions can
   * recognise this client as new. A failure or a lagging node does no harm.
   */
  async #learnAnyRevision(options: CallLimits): Promise<void> {
    const wholeMs = options.deadlineMs ?? this.deadlineMs;
    const deadlineMs = Math.min(wholeMs * REVISION_TIMEOUT_SHARE, REVISION_TIMEOUT_MS);
    const plan = { changes: false, retryUnknown: false, once: true };
    // Nodes of older versions check the key.
    const request = { key: "-", revisionOnly: true, consistency: ReadConsistency.SERIALIZABLE };
    try {
      const { revision } = await this.#call(plan, KvService.method.exists, request, {
        ...options,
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
    return this.#call({ changes: true, retryUnknown: false, ...node }, method, request, options);
  }

  #call<I extends DescMessage, O extends DescMessage>(
    plan: CallPlan,
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    options: CallLimits | undefined,
  ): Promise<MessageShape<O>> {
    if (isForOneNode(plan)) parseAddress(plan.endpoint, "endpoint");
    return this.calls.run(plan, options, (transport, call) => callUnary(transport, method, request, call));
  }

  /** @param signal the caller's signal, which `open` listens to */
  async *stream<T>(
    endpoint: string,
    signal: AbortSignal | undefined,
    open: (transport: Transport) => AsyncIterable<T>,
  ): AsyncGenerator<T> {
    parseAddress(endpoint, "endpoint");
    try {
      yield* open(this.#dialer.dial(endpoint));
    } catch (error) {
      if (this.calls.closed || signal?.aborted === true) {
        const why = this.calls.closed ? "the client was closed" : "the caller cancelled the call";
        throw new PlacementError(why, "aborted", "notApplied", endpoint, error);
      }
      if (error instanceof SnapshotStreamInvalid) {
        throw new PlacementError(error.message, "snapshotDamaged", "notApplied", endpoint, error);
      }
      const failure = failureOf(error, endpoint, false, (failed) => this.#dialer.neverSent(failed));
      throw new PlacementError(failure.message, failure.reason, "notApplied", endpoint, error);
    }
  }
}

export function newConnections(
  { tls, token }: Pick<PlacementClientOptions, "endpoints" | "tls" | "token">,
  more?: ConnectDialerOptions,
): ClientDialer {
  const options = { ...more, tls: tlsForConnections(tls), authorization: authorizationHeader(token) };
  return new IdleConnections(() => new ConnectDialer(options));
}

/** Also true for an endpoint that a JavaScript caller omitted, so that the call is rejected instead of sent to any node. */
function isForOneNode(plan: CallPlan): plan is CallPlan & OneNode {
  return "endpoint" in plan;
}
