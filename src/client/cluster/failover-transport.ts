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
  type CallOptions,
  Code,
  ConnectError,
  type ContextValues,
  createContextValues,
  type StreamRequest,
  type StreamResponse,
  type Transport,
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
import { ON_SILENCE } from "../../rpc/dialing/peer-dialer.js";
import { encodeInput } from "../../rpc/wire/encode-input.js";
import { checkedSignal, onAbortOf } from "../../util/shared-signal.js";
import { MAX_DELAY_MS } from "../../util/system-clock.js";
import { abortedWith } from "../abort.js";
import { type AttemptFailure, clientError, PlacementError } from "../error.js";
import { type AttemptOptions, type CallLimits, type CallPlan, Failover } from "../failover.js";
import { clusterIdProblem } from "../known-cluster.js";
import { KnownNodes, type KnownNodesOptions } from "../known-nodes.js";
import type { ClientDialer } from "../options.js";
import { withConnectionLimit } from "./browser-connections.js";
import { mayFollowAcceptedCopy } from "./browser-resend.js";
import { attemptFailure, callError, invalidCall, NotSent, statesOutcome } from "./failures.js";
import { InterceptorDeadline, limitedForStream } from "./interceptor-deadline.js";
import { NodeMonitor, type NodeTrouble } from "./node-monitor.js";
import { NodeWatch } from "./node-watch.js";
import type { ClusterTransport, ClusterTransportOptions } from "./options.js";
import { StreamOrigin } from "./stream-origin.js";
import { troubleError, UnaryAttempts } from "./unary-attempts.js";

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

/** What a call takes from its caller's headers. */
interface CallHeaders {
  readonly headers?: AttemptOptions["headers"] | undefined;
  /** Whether the application has chosen the idempotency key. */
  readonly hasOwnKey?: boolean | undefined;
}

interface Call extends CallLimits, CallHeaders {}

/** Starts an attempt on a node that has responded to a probe. */
type Send<T> = (transport: Transport, options: AttemptOptions, endpoint: string) => Promise<T>;

export const DEFAULT_DEADLINE_MS = 10_000;

export class FailoverTransport implements ClusterTransport {
  readonly #isBrowser: boolean;
  readonly #nodes: KnownNodes;
  readonly #failover: Failover;
  readonly #monitor: NodeMonitor;
  readonly #watch: NodeWatch;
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
    this.#watch = new NodeWatch((endpoint) => this.#monitor.troubleOf(endpoint, nodes.endpoints));
    this.#interceptors = interceptors;
  }

  close(): void {
    void this.#nodes.close();
  }

  call<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    { signal, timeoutMs }: Pick<CallOptions, "signal" | "timeoutMs">,
  ): Promise<UnaryResponse<I, O>> {
    if (this.#interceptors.length > 0) return this.unary(method, signal, timeoutMs, undefined, request);
    return this.#sendUnary(method, request, { signal, deadlineMs: timeoutMs });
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
    const send = async (
      request: Pick<Request<DescMethod>, "header"> & Pick<Call, "signal"> & { message: MessageInitShape<I> },
    ): Promise<UnaryResponse<I, O>> =>
      await this.#sendUnary(method, snapshotOf(method.input, request.message), {
        ...callHeaders(method, request.header, randomKey),
        signal: request.signal,
        deadlineMs,
        startedMs,
      });
    const own = checkedSignal(signal, invalidCall);
    if (this.#interceptors.length === 0)
      return await send({ header: base.header, message: input, signal: own });
    const ending = abortedWith(own, this.#nodes.closing);
    const deadline = new InterceptorDeadline(deadlineMs, ending, mayBeRetry(method, base.header, randomKey));
    try {
      const response = runUnaryCall<I, O>({
        req: { ...base, stream: false, message: input },
        signal: ending.signal,
        interceptors: this.#interceptors,
        next: (request) => deadline.whileSending(() => send(request)),
      });
      return await Promise.race([response, deadline.expired]);
    } finally {
      ending.abort();
    }
  }

  /** Every unary call takes this path. */
  async #sendUnary<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    { signal, deadlineMs, startedMs, headers, hasOwnKey }: Call,
  ): Promise<UnaryResponse<I, O>> {
    const attempts = new UnaryAttempts<UnaryResponse<I, O>>(
      [signal, this.#nodes.closing],
      (error, endpoint) => !this.#classify(method, error, endpoint).isTransient,
    );
    const send: Send<UnaryResponse<I, O>> = (transport, attempt, endpoint) =>
      attempts.run(endpoint, (leave) => {
        const onTrouble = isIdempotent(method) ? leave : undefined;
        const values =
          onTrouble &&
          createContextValues().set(ON_SILENCE, (silence) => {
            this.#monitor.noteSilence(endpoint, silence);
            onTrouble("silent");
          });
        const sent = transport.unary(
          method,
          attempt.signal,
          attempt.timeoutMs,
          attempt.headers,
          request,
          values,
        );
        const stop = this.#watch.watch(endpoint, onTrouble);
        sent.then(stop, stop);
        return sent;
      });
    try {
      const call = { signal: attempts.signal, deadlineMs, startedMs, headers, hasOwnKey };
      return await this.#run(method, call, send, () => attempts.lateResponse);
    } catch (error) {
      throw signal?.aborted === true
        ? ConnectError.from(signal.reason, Code.Canceled)
        : ConnectError.from(error);
    } finally {
      attempts.end();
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
      next: async (request) =>
        await this.#openStream(
          request,
          { ...limits, ...callHeaders(method, request.header, randomKey) },
          origin,
        ),
    });
  }

  async #openStream<I extends DescMessage, O extends DescMessage>(
    request: StreamRequest<I, O>,
    call: Call,
    origin: StreamOrigin | undefined,
  ): Promise<StreamResponse<I, O>> {
    const { method } = request;
    const single: MessageInitShape<I>[] = [];
    if (hasOneRequest(method))
      for await (const message of request.message) single.push(snapshotOf(method.input, message));
    const send: Send<StreamResponse<I, O>> = async (transport, { timeoutMs, headers }, endpoint) => {
      origin?.sending(this.#nodes);
      const ending = this.#watchStream(endpoint, request.signal, hasOneRequest(method));
      try {
        const input = hasOneRequest(method) ? createAsyncIterable(single) : request.message;
        const response = await transport.stream(
          method,
          ending.signal,
          call.deadlineMs && timeoutMs,
          headers,
          input,
        );
        const messages = response.message[Symbol.asyncIterator]();
        // A refusal arrives in place of the first message.
        const first = hasOneRequest(method) ? await messages.next() : undefined;
        return { ...response, message: this.#responses(method, endpoint, first, messages) };
      } catch (error) {
        ending.abort();
        throw error;
      }
    };
    return this.#run(
      method,
      { ...call, signal: request.signal },
      send,
      () => void origin?.require(this.#nodes),
    );
  }

  /** Returns the controller that ends an attempt of a stream. It aborts with `signal`, which does when the call ends. */
  #watchStream(endpoint: string, signal: AbortSignal, mayAbandon: boolean): AbortController {
    const ending = abortedWith(signal, this.#nodes.closing);
    ending.signal.throwIfAborted();
    const abandon = (trouble: NodeTrouble): void => ending.abort(troubleError(endpoint, trouble));
    onAbortOf(ending.signal, this.#watch.watch(endpoint, mayAbandon ? abandon : undefined));
    return ending;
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

  /** @param instead is called before each attempt. It may throw, or return the call's result, and nothing is sent then */
  async #run<T>(
    method: DescMethod,
    call: Call,
    send: Send<T>,
    instead: () => Promise<T> | undefined,
  ): Promise<T> {
    this.#requireOpen();
    const { headers, hasOwnKey = false } = call;
    const authorization = headers?.["authorization"];
    // Probes use the credentials of the latest call, which may come from an interceptor.
    this.#nodes.credentials = authorization === undefined ? {} : { authorization };
    const isRepeatable = isIdempotent(method) && hasOneRequest(method);
    // Without a new probe, a node that has just died would cause an unknown outcome.
    if (this.#isBrowser && !isRepeatable) this.#monitor.invalidate();
    const failures: AttemptFailure[] = [];
    let hasHiddenCopy = false;
    let wasSent = false;
    const plan: CallPlan = {
      changes: true,
      retryUnknown: isRepeatable,
      keepsOutcome: statesOutcome(method) && hasSideEffects(method),
      select: (candidates, remainingMs) => this.#monitor.select(candidates, remainingMs / 2),
      classify: (error, endpoint) => {
        const failure = this.#classify(method, error, endpoint);
        const mayBeResent = this.#isBrowser && hasSideEffects(method) && !(error instanceof NotSent);
        if (mayBeResent && failure.outcome === "notApplied" && mayFollowAcceptedCopy(failure)) {
          hasHiddenCopy = true;
          failures.push({ ...failure, outcome: "unknown" });
        }
        failures.push(failure);
        // The messages that a request stream has handed over cannot be sent again.
        return hasOneRequest(method) || !wasSent ? failure : { ...failure, isTransient: false };
      },
    };
    try {
      return await this.#failover.run(plan, call, (transport, attempt, endpoint) => {
        const result = instead();
        if (result !== undefined) return result;
        this.#monitor.requireReachable(endpoint);
        this.#nodes.refreshWhenDue(endpoint, endpoint !== this.#lastEndpoint);
        this.#lastEndpoint = endpoint;
        wasSent = true;
        const all =
          headers === undefined ? attempt : { ...attempt, headers: { ...headers, ...attempt.headers } };
        return send(transport, all, endpoint);
      });
    } catch (error) {
      this.#requireOpen();
      throw error instanceof PlacementError
        ? callError(method, error, failures, hasHiddenCopy || hasOwnKey)
        : error;
    }
  }

  #classify(method: DescMethod, error: unknown, endpoint: string): AttemptFailure {
    const failure = attemptFailure(method, error, endpoint, this.#nodes.neverSent);
    if (failure.isTransient && !(error instanceof NotSent)) this.#monitor.invalidate();
    if (!this.#isBrowser) return failure;
    const awaitsProbe = error instanceof NotSent && this.#monitor.isProbing(endpoint);
    return withConnectionLimit({ ...failure, leaderAddress: undefined }, awaitsProbe);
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

/** @param randomKey the idempotency key that the transport has generated. An interceptor may have replaced it */
function callHeaders(method: DescMethod, header: Headers, randomKey: string | undefined): CallHeaders {
  if (header.has(GROUP_HEADER))
    throw invalidCall(`use the transport's option group instead of the header ${GROUP_HEADER}`);
  return { headers: Object.fromEntries(header), hasOwnKey: mayBeRetry(method, header, randomKey) };
}

/** Copies a request, so that every attempt sends the same one. @throws ConnectError if it cannot be encoded */
function snapshotOf<I extends DescMessage>(schema: I, message: MessageInitShape<I>): MessageShape<I> {
  return fromBinary(schema, encodeInput(schema, message));
}

function hasOneRequest({ methodKind }: DescMethod): boolean {
  return methodKind === "unary" || methodKind === "server_streaming";
}
