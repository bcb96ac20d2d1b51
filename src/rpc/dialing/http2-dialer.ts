// Connect transports to other nodes, by address, over reused HTTP/2 sessions. Distinguishes calls that never left this process
// from calls with an unknown outcome.

import type { OutgoingHttpHeaders, SecureClientSessionOptions } from "node:http2";
import type { Transport } from "@connectrpc/connect";
import { ConnectError } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { errorDetail } from "../../protocol/connect-errors.js";
import { EXPECTED_CLUSTER_HEADER } from "../../protocol/folder-records.js";
import type { Cancel, Clock } from "../../raft/runtime/ports.js";
import { maxRequestBytes, type TransportLimits, transportLimits } from "../../raft/transport/limits.js";
import { RpcMetrics, type RpcMetricsView } from "../../raft/transport/transport-metrics.js";
import { NEEDS_RESPONSE_HEADERS, type PeerDialer } from "../../server/services/leader/forwarding.js";
import { onAbortOf } from "../../util/shared-signal.js";
import { backgroundClock, systemClock } from "../../util/system-clock.js";
import { isBuiltIn } from "../calls/built-in.js";
import { ExchangeBySize } from "../exchange/exchange-by-size.js";
import { ExchangeClient } from "../exchange/exchange-client.js";
import { MAX_SHARED_BYTES } from "../exchange/exchange-codec.js";
import { callByExchange } from "../exchange/exchange-transport.js";
import { Http2Session } from "../sessions/http2-session.js";
import { SessionPool } from "../sessions/session-pool.js";
import type { StreamSource } from "../sessions/stream-source.js";
import {
  classifyFailure,
  DeadlineBeforeSending,
  describeError,
  type FailureClass,
  TransportError,
} from "../transport-errors.js";
import { encodeInput } from "../wire/encode-input.js";

/** The options of `ConnectDialer`. */
export interface ConnectDialerOptions {
  readonly clock?: Clock | undefined;
  /** Returns a number in [0, 1), used for jitter. Default: `Math.random`. */
  readonly random?: (() => number) | undefined;
  readonly limits?: Partial<TransportLimits> | undefined;
  /** Enables TLS. It is called for every new connection, so renewed certificates need no restart. */
  readonly tls?: (() => SecureClientSessionOptions) | undefined;
  /** Returns the Authorization header for calls that do not set their own. It is called for every call. */
  readonly authorization?: (() => string | undefined) | undefined;
  /** Returns the data folders of this node's cluster, as in `NodeIdentity.folders`. Nodes of other clusters then reject the calls. */
  readonly expectedCluster?: (() => string) | undefined;
  /** The maximum number of addresses with open sessions. The least recently used one is closed first. Default 64. */
  readonly maxSessions?: number | undefined;
  /** Neither the connections nor their timers keep the process alive. Default false. */
  readonly unref?: boolean | undefined;
  /** @internal Closes the sessions of an address that has not been used for one or two of these periods. Default: never. */
  readonly idleMs?: number | undefined;
}

/** Metrics of one RPC to one node since that node was dialled. A streaming call counts as finished once its response has started. */
export interface DialledRpcView extends Pick<RpcMetricsView, "calls" | "failures" | "inFlight" | "duration"> {
  readonly address: string;
  readonly rpc: string;
}

interface Dialled {
  /** The session for small calls. */
  readonly session: Http2Session;
  readonly streams: SessionPool;
  readonly exchange: ExchangeBySize;
  readonly uploads: Http2Session;
  readonly transport: Transport;
  readonly rpcs: ReadonlyMap<string, RpcMetrics>;
  /** Whether the address was dialled since the last idle check, and how many streams are open. */
  readonly usage: { isRecent: boolean; streams: number };
}

/** A `PeerDialer` that reaches other nodes with Connect over reused HTTP/2 sessions. */
export class ConnectDialer implements PeerDialer {
  readonly #options: ConnectDialerOptions;
  readonly #limits: TransportLimits;
  /** Least recently used first. */
  readonly #dialled = new Map<string, Dialled>();
  /** The most recently used address, which is already last in the map. */
  #newest: string | undefined;
  readonly #closing = new Set<Promise<void>>();
  #closed = false;
  #cancelIdleCheck: Cancel | undefined;

  constructor(options: ConnectDialerOptions = {}) {
    this.#options = options;
    this.#limits = transportLimits(options.limits);
  }

  /** @throws TransportError after `close` */
  dial(address: string): Transport {
    if (this.#closed) throw new TransportError("refused", "the connections to other nodes were closed");
    const known = this.#dialled.get(address);
    if (known !== undefined) known.usage.isRecent = true;
    if (known !== undefined && address === this.#newest) return known.transport;
    this.#dialled.delete(address);
    const dialled = known ?? this.#open(address);
    this.#dialled.set(address, dialled);
    this.#newest = address;
    this.#evict();
    this.#cancelIdleCheck ??= this.#scheduleIdleCheck();
    return dialled.transport;
  }

  dialAnew(address: string): Transport {
    const transport = this.dial(address);
    this.#dialled.get(address)?.session.endBackoff();
    return transport;
  }

  /** Returns call metrics by address and RPC. They are dropped with their sessions, so their number is bounded. */
  metrics(): readonly DialledRpcView[] {
    return [...this.#dialled].flatMap(([address, { rpcs }]) =>
      [...rpcs].map(([rpc, counts]) => {
        const { calls, failures, inFlight, duration } = counts.view();
        return { address, rpc, calls, failures, inFlight, duration };
      }),
    );
  }

  neverSent(error: unknown): boolean {
    // A bare Connect code may come from a proxy, so only a local error proves that nothing was sent.
    const localError = error instanceof ConnectError ? error.cause : error;
    if (!(localError instanceof Error) || localError instanceof ConnectError) return false;
    if (localError instanceof DeadlineBeforeSending) return true;
    const failure = classifyFailure(localError);
    return failure === "refused" || failure === "closing";
  }

  /** Closes all sessions. Calls in flight have up to `limits.closeGraceMs` to finish. */
  async close(): Promise<void> {
    this.#closed = true;
    this.#cancelIdleCheck?.();
    for (const dialled of this.#dialled.values()) this.#close(dialled);
    this.#dialled.clear();
    await Promise.all(this.#closing);
  }

  #open(address: string): Dialled {
    const { tls, unref, clock = unref === true ? backgroundClock : systemClock } = this.#options;
    const baseUrl = `${tls === undefined ? "http" : "https"}://${address}`;
    const createSession = (carriesUploads = false) =>
      new Http2Session({
        authority: baseUrl,
        clock,
        random: this.#options.random ?? Math.random,
        limits: this.#limits,
        tls,
        carriesUploads,
        unref,
      });
    const session = createSession();
    const streams = new SessionPool(session, createSession);
    const maxBytes = maxRequestBytes(this.#limits);
    const rpcs = new Map<string, RpcMetrics>();
    const usage = { isRecent: true, streams: 0 };
    const uploads = createSession(true);
    const exchangeOn = (shared: Http2Session) =>
      new ExchangeClient({ source: sourceOf(shared), clock, maxResponseBytes: maxBytes });
    const exchange = new ExchangeBySize(exchangeOn(session), exchangeOn(uploads));
    const plain = this.#plainTransport(baseUrl, streams);
    const plainUploads = this.#plainTransport(baseUrl, uploads);
    const onError = (error: unknown): void => {
      // The connection may lead to a former owner of the name's address.
      session.recheckName();
      if (errorDetail(error)?.reason !== "otherCluster") return;
      for (const each of [session, uploads]) each.reject(new TransportError("refused", describeError(error)));
      exchange.close();
    };
    const measure = <T>(method: string, call: () => Promise<T>): Promise<T> => {
      const counts = rpcs.get(method) ?? new RpcMetrics(clock, failureReason);
      rpcs.set(method, counts);
      return counts.measure(call, onError);
    };
    const transport: Transport = {
      unary: (method, signal, timeoutMs, headers, input, values) =>
        measure(method.name, () => {
          if (values?.get(NEEDS_RESPONSE_HEADERS) === true || !isBuiltIn(method)) {
            // Large requests have their own session, for the reason given in ExchangeBySize.
            const isLarge = encodeInput(method.input, input).length > MAX_SHARED_BYTES;
            return (isLarge ? plainUploads : plain).unary(method, signal, timeoutMs, headers, input);
          }
          const own = addHeaders(this.#defaultHeaders(), headers);
          return callByExchange(exchange, method, { signal, timeoutMs, headers: own, input });
        }),
      stream: (method, signal, ...call) => {
        // Its errors do not pass here, so a stream that is opened again must lead to a new lookup.
        session.recheckName();
        // Every stream of a client has a signal, which aborts however the stream ends.
        if (signal?.aborted === false && this.#options.idleMs !== undefined) {
          usage.streams += 1;
          onAbortOf(signal, () => {
            usage.streams -= 1;
          });
        }
        return measure(method.name, () => plain.stream(method, signal, ...call));
      },
    };
    return { session, streams, exchange, uploads, transport, rpcs, usage };
  }

  #plainTransport(baseUrl: string, sessions: SessionPool | Http2Session): Transport {
    const maxBytes = maxRequestBytes(this.#limits);
    return createConnectTransport({
      baseUrl,
      httpVersion: "2",
      sessionManager: {
        authority: new URL(baseUrl).origin,
        request: (method: string, path: string, headers: OutgoingHttpHeaders, options: object) =>
          sessions.request(method, path, { ...this.#defaultHeaders(), ...headers }, options).catch(refused),
        notifyResponseByteRead: (stream) => sessions.notifyResponseByteRead(stream),
      },
      // Compression shares the thread pool with the disk.
      acceptCompression: [],
      readMaxBytes: maxBytes,
      writeMaxBytes: maxBytes,
    });
  }

  /** Returns the default headers, which a call's own headers override. @throws TransportError before anything is sent */
  #defaultHeaders(): Record<string, string> {
    try {
      const authorization = this.#options.authorization?.();
      const expected = this.#options.expectedCluster?.();
      const headers: Record<string, string> =
        expected === undefined ? {} : { [EXPECTED_CLUSTER_HEADER]: expected };
      if (authorization !== undefined) headers["authorization"] = authorization;
      return headers;
    } catch (error) {
      throw new TransportError(
        "refused",
        `the access token for the call is missing: ${describeError(error)}`,
        error,
      );
    }
  }

  #scheduleIdleCheck(): Cancel | undefined {
    const { idleMs, clock = backgroundClock } = this.#options;
    if (idleMs === undefined || this.#dialled.size === 0) return undefined;
    return clock.after(idleMs, () => {
      for (const [address, dialled] of this.#dialled) {
        const { usage, rpcs } = dialled;
        const isBusy = usage.streams > 0 || [...rpcs.values()].some((rpc) => rpc.view().inFlight > 0);
        if (!usage.isRecent && !isBusy) {
          this.#dialled.delete(address);
          this.#close(dialled);
        }
        usage.isRecent = false;
      }
      this.#cancelIdleCheck = this.#scheduleIdleCheck();
    });
  }

  #evict(): void {
    if (this.#dialled.size <= (this.#options.maxSessions ?? 64)) return;
    for (const [address, dialled] of this.#dialled) {
      this.#dialled.delete(address);
      this.#close(dialled);
      return;
    }
  }

  #close({ streams, exchange, uploads }: Dialled): void {
    exchange.close();
    const closed = Promise.all([streams.close(), uploads.close()]).then(() => undefined);
    const closing = closed.finally(() => this.#closing.delete(closing));
    this.#closing.add(closing);
  }
}

function sourceOf(session: Http2Session): StreamSource {
  return {
    request: (...request) => session.request(...request).catch(refused),
    notifyResponseByteRead: (stream) => session.notifyResponseByteRead(stream),
    isCurrent: (stream) => session.isCurrent(stream),
    get connection() {
      return session.connection;
    },
  };
}

/** Marks a session error as `refused`. Whatever its cause, this call never got a stream. */
function refused(error: unknown): never {
  throw new TransportError("refused", describeError(error), error);
}

/** An error with a reason is a response from the other node, so it counts as `rejected` whatever its code. */
function failureReason(error: unknown): FailureClass {
  return errorDetail(error) === undefined ? classifyFailure(error) : "rejected";
}

/** Avoids the `Headers` class for plain objects, because it costs more than the rest of a call. */
function addHeaders(target: Record<string, string>, headers: HeadersInit = {}): Record<string, string> {
  const fields = Symbol.iterator in headers ? new Headers(headers) : Object.entries(headers);
  for (const [name, value] of fields) target[name.toLowerCase()] = String(value);
  return target;
}
