// The part of `clusterTransport` that Node.js and browsers share. It runs each call in the retry loop of PlacementClient.

import {
  type DescMessage,
  type DescMethod,
  type DescMethodStreaming,
  type DescMethodUnary,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
} from "@bufbuild/protobuf";
import {
  Code,
  ConnectError,
  type ContextValues,
  createContextValues,
  type StreamRequest,
  type StreamResponse,
  type Transport,
  type UnaryRequest,
  type UnaryResponse,
} from "@connectrpc/connect";
import {
  createAsyncIterable,
  createMethodUrl,
  runStreamingCall,
  runUnaryCall,
} from "@connectrpc/connect/protocol";
import { RaftMetricsService } from "../../gen/service_pb.js";
import {
  ensureIdempotencyKey,
  hasSideEffects,
  isIdempotent,
  mayBeRetry,
} from "../../protocol/retry-safety.js";
import { GROUP_HEADER, parseGroupId } from "../../raft/transport/headers.js";
import { encodeInput } from "../../rpc/wire/encode-input.js";
import { checkedSignal, onAbortOf } from "../../util/shared-signal.js";
import { MAX_DELAY_MS, systemClock } from "../../util/system-clock.js";
import { abortedWith } from "../abort.js";
import { type AttemptFailure, clientError, PlacementError } from "../error.js";
import { type CallLimits, type CallPlan, Failover } from "../failover.js";
import { clusterIdProblem } from "../known-cluster.js";
import { KnownNodes, type KnownNodesOptions } from "../known-nodes.js";
import type { ClientDialer } from "../options.js";
import { mayFollowAcceptedCopy } from "./browser-resend.js";
import { attemptFailure, callError, invalidCall, NotSent, statesOutcome } from "./failures.js";
import { InterceptorDeadline, limitedForStream } from "./interceptor-deadline.js";
import { NodeMonitor } from "./node-monitor.js";
import type { ClusterTransport, ClusterTransportOptions } from "./options.js";
import { StreamOrigin } from "./stream-origin.js";

/** How a platform reaches the nodes. */
export interface Network {
  readonly endpoints: readonly string[];
  readonly dialer: ClientDialer;
  /** A browser can neither dial the addresses in the membership, nor tell whether a failed request was sent. */
  readonly isBrowser: boolean;
  readonly onSwitch?: KnownNodesOptions["onSwitch"];
}

type Request<M> = Pick<StreamRequest, "service" | "requestMethod" | "url" | "header" | "contextValues"> & {
  readonly method: M;
};

interface Call extends CallLimits {
  /** The idempotency key that the transport has generated. An interceptor may replace it. */
  readonly randomKey: string | undefined;
  readonly origin?: StreamOrigin | undefined;
}

interface Attempt {
  readonly endpoint: string;
  readonly transport: Transport;
  readonly signal: AbortSignal;
  readonly headers: Headers;
  /** The time until the call's deadline. */
  readonly remainingMs: number | undefined;
}

export const DEFAULT_DEADLINE_MS = 10_000;

export class FailoverTransport implements ClusterTransport {
  readonly #isBrowser: boolean;
  readonly #nodes: KnownNodes;
  readonly #failover: Failover;
  readonly #monitor: NodeMonitor;
  readonly #interceptors: NonNullable<ClusterTransportOptions["interceptors"]>;
  #lastEndpoint: string | undefined;

  /** @throws TypeError for an invalid option */
  constructor({ endpoints, dialer, isBrowser, onSwitch }: Network, options: ClusterTransportOptions) {
    const { clusterId, group = 0, deadlineMs = DEFAULT_DEADLINE_MS, interceptors = [] } = options;
    const groupId = parseGroupId(String(group));
    if (groupId === undefined) throw new TypeError(`group must be a group's id, as in 7 or 7n, got ${group}`);
    if (!(deadlineMs > 0)) throw new TypeError(`deadlineMs must be greater than 0, got ${deadlineMs}`);
    const problem = clusterIdProblem(clusterId);
    if (problem !== undefined) throw new TypeError(problem);
    const nodes = new KnownNodes({
      endpoints,
      dialer,
      group: groupId,
      random: Math.random,
      learnsMembers: !isBrowser,
      clusterId,
      onSwitch,
    });
    this.#isBrowser = isBrowser;
    this.#nodes = nodes;
    this.#failover = new Failover(nodes, deadlineMs);
    this.#monitor = new NodeMonitor((endpoint, timeoutMs) =>
      nodes.query(endpoint, RaftMetricsService.method.leader, timeoutMs),
    );
    this.#interceptors = interceptors;
  }

  close(): void {
    void this.#nodes.close();
  }

  async unary<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    signal: AbortSignal | undefined,
    timeoutMs: number | undefined,
    headers: HeadersInit | undefined,
    input: MessageInitShape<I>,
    values?: ContextValues,
  ): Promise<UnaryResponse<I, O>> {
    // In Connect, a timeout of 0 means no deadline.
    const deadlineMs =
      timeoutMs !== undefined && timeoutMs <= 0 ? MAX_DELAY_MS : (timeoutMs ?? this.#failover.deadlineMs);
    const startedMs = performance.now();
    const base = requestOf(method, headers, values);
    const randomKey = ensureIdempotencyKey(method, base.header);
    const hasOwnKey = mayBeRetry(method, base.header, randomKey);
    const ending = abortedWith(checkedSignal(signal, invalidCall), this.#nodes.closing);
    const deadline =
      this.#interceptors.length > 0 ? new InterceptorDeadline(deadlineMs, ending, hasOwnKey) : undefined;
    const send = async (request: UnaryRequest<I, O>): Promise<UnaryResponse<I, O>> => {
      const message = snapshotOf(method.input, request.message);
      return await this.#run(
        request,
        { deadlineMs, startedMs, randomKey },
        ({ transport, signal, remainingMs, headers }) =>
          transport.unary(method, signal, remainingMs, headers, message),
      );
    };
    try {
      const response = runUnaryCall<I, O>({
        req: { ...base, stream: false, message: input },
        signal: ending.signal,
        interceptors: this.#interceptors,
        next: deadline === undefined ? send : (request) => deadline.whileSending(() => send(request)),
      });
      return await (deadline === undefined ? response : Promise.race([response, deadline.expired]));
    } finally {
      ending.abort();
    }
  }

  async stream<I extends DescMessage, O extends DescMessage>(
    method: DescMethodStreaming<I, O>,
    signal: AbortSignal | undefined,
    timeoutMs: number | undefined,
    headers: HeadersInit | undefined,
    input: AsyncIterable<MessageInitShape<I>>,
    values?: ContextValues,
  ): Promise<StreamResponse<I, O>> {
    checkedSignal(signal, invalidCall);
    const deadlineMs = timeoutMs !== undefined && timeoutMs > 0 ? timeoutMs : undefined;
    const limits = deadlineMs === undefined ? {} : { deadlineMs, startedMs: performance.now() };
    const base = requestOf(method, headers, values);
    const randomKey = ensureIdempotencyKey(method, base.header);
    const hasOwnKey = mayBeRetry(method, base.header, randomKey);
    const origin = hasOneRequest(method) ? StreamOrigin.of(signal) : undefined;
    return await runStreamingCall<I, O>({
      req: { ...base, stream: true, message: input },
      ...(signal && { signal }),
      ...(deadlineMs && { timeoutMs: deadlineMs }),
      interceptors: limitedForStream(this.#interceptors, deadlineMs ?? this.#failover.deadlineMs, hasOwnKey),
      next: (request) => this.#openStream(request, { ...limits, randomKey, origin }),
    });
  }

  async #openStream<I extends DescMessage, O extends DescMessage>(
    request: StreamRequest<I, O>,
    call: Call,
  ): Promise<StreamResponse<I, O>> {
    const { method } = request;
    const single: MessageInitShape<I>[] = [];
    if (hasOneRequest(method))
      for await (const message of request.message) single.push(snapshotOf(method.input, message));
    return this.#run(request, call, async ({ endpoint, transport, signal, remainingMs, headers }) => {
      const input = hasOneRequest(method) ? createAsyncIterable(single) : request.message;
      const response = await transport.stream(method, signal, call.deadlineMs && remainingMs, headers, input);
      const messages = response.message[Symbol.asyncIterator]();
      // A refusal arrives in place of the first message.
      const first = hasOneRequest(method) ? await messages.next() : undefined;
      return { ...response, message: this.#responses(method, endpoint, first, messages) };
    });
  }

  async *#responses<T>(
    method: DescMethod,
    endpoint: string,
    first: IteratorResult<T> | undefined,
    rest: AsyncIterator<T>,
  ): AsyncGenerator<T> {
    try {
      for (let step = first ?? (await rest.next()); step.done !== true; step = await rest.next())
        yield step.value;
    } catch (error) {
      this.#requireOpen();
      // Other nodes have not been tried, so no failure of this one is permanent.
      const failure = { ...this.#classify(method, error, endpoint), isPermanentThere: false };
      throw callError(method, clientError("", failure, failure.outcome), [failure]);
    }
  }

  /** @param request its signal aborts when the call ends, which releases the last attempt */
  async #run<T>(
    { method, header, signal }: Request<DescMethod> & { readonly signal: AbortSignal },
    { randomKey, origin, ...limits }: Call,
    send: (attempt: Attempt) => Promise<T>,
  ): Promise<T> {
    this.#requireOpen();
    if (header.has(GROUP_HEADER)) {
      throw invalidCall(`use the transport's option group instead of the header ${GROUP_HEADER}`);
    }
    const authorization = header.get("authorization");
    // Probes use the credentials of the latest call, which may come from an interceptor.
    this.#nodes.credentials = authorization === null ? {} : { authorization };
    const isRepeatable = isIdempotent(method) && hasOneRequest(method);
    // Without a new probe, a node that has just died would cause an unknown outcome.
    if (this.#isBrowser && !isRepeatable) this.#monitor.invalidate();
    const failures: AttemptFailure[] = [];
    let hasHiddenCopy = false;
    let ending: AbortController | undefined;
    const plan: CallPlan = {
      changes: true,
      retryUnknown: isRepeatable,
      keepsOutcome: statesOutcome(method) && hasSideEffects(method),
      select: (candidates, remainingMs) => this.#monitor.select(candidates, remainingMs / 2),
      classify: (error, endpoint) => {
        ending?.abort();
        const failure = this.#classify(method, error, endpoint);
        const mayBeResent = this.#isBrowser && hasSideEffects(method) && !(error instanceof NotSent);
        if (mayBeResent && failure.outcome === "notApplied" && mayFollowAcceptedCopy(failure)) {
          hasHiddenCopy = true;
          failures.push({ ...failure, outcome: "unknown" });
        }
        failures.push(failure);
        // The messages that a request stream has handed over cannot be sent again.
        return hasOneRequest(method) || ending === undefined ? failure : { ...failure, isTransient: false };
      },
    };
    try {
      return await this.#failover.run(
        plan,
        { ...limits, signal },
        (transport, { timeoutMs, headers: own }, endpoint) => {
          origin?.require(this.#nodes);
          this.#monitor.requireReachable(endpoint);
          origin?.sending(this.#nodes);
          this.#nodes.refreshWhenDue(endpoint, endpoint !== this.#lastEndpoint);
          this.#lastEndpoint = endpoint;
          ending = this.#beginAttempt(
            endpoint,
            signal,
            isRepeatable || method.methodKind === "server_streaming",
          );
          const headers = new Headers(header);
          for (const [name, value] of Object.entries(own)) headers.set(name, value);
          return send({ endpoint, transport, headers, signal: ending.signal, remainingMs: timeoutMs });
        },
      );
    } catch (error) {
      this.#requireOpen();
      throw error instanceof PlacementError
        ? callError(method, error, failures, hasHiddenCopy || mayBeRetry(method, header, randomKey))
        : error;
    }
  }

  /** Returns the controller that ends an attempt. Until then, a timer keeps the process alive, which the connections do not. */
  #beginAttempt(endpoint: string, signal: AbortSignal, mayAbandon: boolean): AbortController {
    const ending = abortedWith(signal, this.#nodes.closing);
    ending.signal.throwIfAborted();
    const abandon = (): void =>
      ending.abort(new ConnectError("the node does not respond, or has lost its leader", Code.Unavailable));
    const stop = mayAbandon
      ? this.#monitor.watch(endpoint, () => this.#nodes.endpoints, abandon)
      : systemClock.every(MAX_DELAY_MS, () => {});
    onAbortOf(ending.signal, stop);
    return ending;
  }

  #classify(method: DescMethod, error: unknown, endpoint: string): AttemptFailure {
    const failure = attemptFailure(method, error, endpoint, this.#nodes.neverSent);
    if (failure.isTransient && !(error instanceof NotSent)) this.#monitor.invalidate();
    return this.#isBrowser ? { ...failure, leaderAddress: undefined } : failure;
  }

  #requireOpen(): void {
    if (this.#nodes.isClosed) throw new ConnectError("the transport was closed", Code.Canceled);
  }
}

/** The host in the URL is a placeholder, because interceptors run before a node is selected. */
function requestOf<M extends DescMethod>(
  method: M,
  headers: HeadersInit | undefined,
  contextValues = createContextValues(),
): Request<M> {
  return {
    service: method.parent,
    method,
    requestMethod: "POST",
    url: createMethodUrl("http://cluster.invalid", method),
    header: new Headers(headers),
    contextValues,
  };
}

/** Copies a request, so that every attempt sends the same one. @throws ConnectError if it cannot be encoded */
function snapshotOf<I extends DescMessage>(schema: I, message: MessageInitShape<I>): MessageShape<I> {
  return fromBinary(schema, encodeInput(schema, message));
}

function hasOneRequest({ methodKind }: DescMethod): boolean {
  return methodKind === "unary" || methodKind === "server_streaming";
}
