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
  type UnaryResponse,
} from "@connectrpc/connect";
import {
  createAsyncIterable,
  createMethodUrl,
  runStreamingCall,
  runUnaryCall,
} from "@connectrpc/connect/protocol";
import { RaftMetricsService } from "../../gen/service_pb.js";
import { MAX_DELAY_MS, systemClock } from "../../node/loop/system-clock.js";
import { encodeInput } from "../../rpc/wire/encode-input.js";
import type { PeerDialer } from "../../services/leader/forwarding.js";
import { ensureIdempotencyKey, isIdempotent } from "../../services/leader/retry-safety.js";
import { callUnary } from "../../services/unary.js";
import { GROUP_HEADER, parseGroupId } from "../../transport/headers.js";
import { onAbortOf } from "../../util/shared-signal.js";
import { abortedWith } from "../abort.js";
import { type CallPlan, ClientCalls, clientError, memberAddresses } from "../calls.js";
import { groupDialer } from "../connections/group-dialer.js";
import { type Failure, PlacementError } from "../error.js";
import type { ClientDialer } from "../options.js";
import { attemptFailure, callError, NotSent } from "./failures.js";
import { NodeMonitor } from "./node-monitor.js";
import type { ClusterTransport, ClusterTransportOptions } from "./options.js";

/** How a platform reaches the nodes. */
export interface Network {
  readonly endpoints: readonly string[];
  readonly dialer: ClientDialer;
  /** A browser can neither dial the addresses in the membership, nor tell whether a failed request was sent. */
  readonly isBrowser: boolean;
}

type Request<M> = Pick<StreamRequest, "service" | "requestMethod" | "url" | "header" | "contextValues"> & {
  readonly method: M;
};

interface Attempt {
  readonly endpoint: string;
  readonly transport: Transport;
  readonly signal: AbortSignal;
  /** The time until the call's deadline. */
  readonly remainingMs: number | undefined;
}

const DEFAULT_DEADLINE_MS = 10_000;

export class FailoverTransport implements ClusterTransport {
  readonly #network: Network;
  readonly #dialer: PeerDialer;
  readonly #calls: ClientCalls;
  readonly #monitor: NodeMonitor;
  readonly #interceptors: NonNullable<ClusterTransportOptions["interceptors"]>;
  /** Probes use the credentials of the latest call, which may come from an interceptor. */
  #credentials: Record<string, string> = {};
  #lastEndpoint: string | undefined;

  /** @throws TypeError for an invalid option */
  constructor(network: Network, options: ClusterTransportOptions) {
    const { group = 0, deadlineMs = DEFAULT_DEADLINE_MS, interceptors = [] } = options;
    const groupId = parseGroupId(String(group));
    if (groupId === undefined) throw new TypeError(`group must be a group's id, as in 7 or 7n, got ${group}`);
    if (!(deadlineMs > 0)) throw new TypeError(`deadlineMs must be greater than 0, got ${deadlineMs}`);
    const dialer = groupDialer(network.dialer, groupId);
    this.#network = network;
    this.#dialer = dialer;
    this.#interceptors = interceptors;
    this.#calls = new ClientCalls({
      endpoints: network.endpoints,
      dialer,
      deadlineMs,
      random: Math.random,
      membersOf: network.isBrowser
        ? undefined
        : (transport, call) => memberAddresses(transport, { ...call, headers: this.#credentials }),
    });
    this.#monitor = new NodeMonitor((endpoint, timeoutMs) =>
      callUnary(
        dialer.dial(endpoint),
        RaftMetricsService.method.leader,
        {},
        { timeoutMs, headers: this.#credentials },
      ),
    );
  }

  close(): void {
    this.#calls.close();
    void this.#network.dialer.close();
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
    const deadlineMs = timeoutMs !== undefined && timeoutMs <= 0 ? MAX_DELAY_MS : timeoutMs;
    const ending = abortedWith(signal, this.#calls.closing);
    try {
      return await runUnaryCall<I, O>({
        req: { ...requestOf(method, headers, values), stream: false, message: input },
        signal: ending.signal,
        interceptors: this.#interceptors,
        next: async (request) => {
          const message = snapshotOf(method.input, request.message);
          return await this.#run(request, deadlineMs, ({ transport, signal, remainingMs }) =>
            transport.unary(method, signal, remainingMs, request.header, message),
          );
        },
      });
    } finally {
      ending.abort();
    }
  }

  stream<I extends DescMessage, O extends DescMessage>(
    method: DescMethodStreaming<I, O>,
    signal: AbortSignal | undefined,
    timeoutMs: number | undefined,
    headers: HeadersInit | undefined,
    input: AsyncIterable<MessageInitShape<I>>,
    values?: ContextValues,
  ): Promise<StreamResponse<I, O>> {
    const deadlineMs = timeoutMs !== undefined && timeoutMs > 0 ? timeoutMs : undefined;
    return runStreamingCall<I, O>({
      req: { ...requestOf(method, headers, values), stream: true, message: input },
      ...(signal && { signal }),
      ...(deadlineMs && { timeoutMs: deadlineMs }),
      interceptors: this.#interceptors,
      next: (request) => this.#openStream(request, deadlineMs),
    });
  }

  async #openStream<I extends DescMessage, O extends DescMessage>(
    request: StreamRequest<I, O>,
    deadlineMs: number | undefined,
  ): Promise<StreamResponse<I, O>> {
    const { method, header } = request;
    const single: MessageInitShape<I>[] = [];
    if (hasOneRequest(method))
      for await (const message of request.message) single.push(snapshotOf(method.input, message));
    return this.#run(request, deadlineMs, async ({ endpoint, transport, signal, remainingMs }) => {
      const input = hasOneRequest(method) ? createAsyncIterable(single) : request.message;
      const response = await transport.stream(method, signal, deadlineMs && remainingMs, header, input);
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
      throw callError(method, clientError("", failure, failure.notApplied ? "notApplied" : "unknown"), [
        failure,
      ]);
    }
  }

  /** @param request its signal aborts when the call ends, which releases the last attempt */
  async #run<T>(
    { method, header, signal }: Request<DescMethod> & { readonly signal: AbortSignal },
    deadlineMs: number | undefined,
    send: (attempt: Attempt) => Promise<T>,
  ): Promise<T> {
    this.#requireOpen();
    if (header.has(GROUP_HEADER)) {
      throw new ConnectError(
        `use the transport's option group instead of the header ${GROUP_HEADER}`,
        Code.InvalidArgument,
      );
    }
    const authorization = header.get("authorization");
    this.#credentials = authorization === null ? {} : { authorization };
    const isRepeatable = isIdempotent(method) && hasOneRequest(method);
    // Without a new probe, a node that has just died would cause an unknown outcome.
    if (this.#network.isBrowser && !isRepeatable) this.#monitor.invalidate();
    const failures: Failure[] = [];
    let ending: AbortController | undefined;
    const plan: CallPlan = {
      changes: true,
      retryUnknown: isRepeatable,
      select: (candidates, remainingMs) => this.#monitor.select(candidates, remainingMs / 2),
      classify: (error, endpoint) => {
        ending?.abort();
        const failure = this.#classify(method, error, endpoint);
        failures.push(failure);
        // The messages that a request stream has handed over cannot be sent again.
        return hasOneRequest(method) || ending === undefined ? failure : { ...failure, isRetryable: false };
      },
    };
    try {
      return await this.#calls.run(plan, { deadlineMs, signal }, (transport, { timeoutMs }, endpoint) => {
        this.#monitor.requireReachable(endpoint);
        this.#calls.refreshMembersWhenDue(endpoint, endpoint !== this.#lastEndpoint);
        this.#lastEndpoint = endpoint;
        ending = this.#beginAttempt(
          endpoint,
          signal,
          isRepeatable || method.methodKind === "server_streaming",
        );
        return send({ endpoint, transport, signal: ending.signal, remainingMs: timeoutMs });
      });
    } catch (error) {
      this.#requireOpen();
      throw error instanceof PlacementError ? callError(method, error, failures) : error;
    }
  }

  /** Returns the controller that ends an attempt. Until then, a timer keeps the process alive, which the connections do not. */
  #beginAttempt(endpoint: string, signal: AbortSignal, mayAbandon: boolean): AbortController {
    const ending = abortedWith(signal, this.#calls.closing);
    ending.signal.throwIfAborted();
    const abandon = (): void =>
      ending.abort(new ConnectError("the node does not respond, or has lost its leader", Code.Unavailable));
    const stop = mayAbandon
      ? this.#monitor.watch(endpoint, () => this.#calls.endpoints, abandon)
      : systemClock.every(MAX_DELAY_MS, () => {});
    onAbortOf(ending.signal, stop);
    return ending;
  }

  #classify(method: DescMethod, error: unknown, endpoint: string): Failure {
    const failure = attemptFailure(method, error, endpoint, (failed) => this.#dialer.neverSent(failed));
    if (failure.isRetryable && !(error instanceof NotSent)) this.#monitor.invalidate();
    return this.#network.isBrowser ? { ...failure, leaderAddress: undefined } : failure;
  }

  #requireOpen(): void {
    if (this.#calls.closed) throw new ConnectError("the transport was closed", Code.Canceled);
  }
}

/** The host in the URL is a placeholder, because interceptors run before a node is selected. */
function requestOf<M extends DescMethod>(
  method: M,
  headers: HeadersInit | undefined,
  contextValues = createContextValues(),
): Request<M> {
  const header = new Headers(headers);
  ensureIdempotencyKey(method, header);
  return {
    service: method.parent,
    method,
    requestMethod: "POST",
    url: createMethodUrl("http://cluster.invalid", method),
    header,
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
