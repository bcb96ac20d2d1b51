// Connect transports to other nodes, by address, over reused HTTP/2 sessions. Distinguishes calls that never left this process
// from calls with an unknown outcome.

import type { SecureClientSessionOptions } from "node:http2";
import type { Transport } from "@connectrpc/connect";
import { ConnectError } from "@connectrpc/connect";
import type { Cancel, Clock } from "../../util/clock.js";
import { onAbortOf } from "../../util/shared-signal.js";
import { backgroundClock, systemClock } from "../../util/system-clock.js";
import { isBuiltIn } from "../calls/built-in.js";
import { ExchangeBySize } from "../exchange/exchange-by-size.js";
import { ExchangeClient } from "../exchange/exchange-client.js";
import { MAX_SHARED_BYTES } from "../exchange/exchange-codec.js";
import { callByExchange } from "../exchange/exchange-transport.js";
import type { RpcLimits } from "../limits.js";
import { callTransport } from "../sessions/call-transport.js";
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
import {
  IS_RENEWAL,
  NEEDS_RESPONSE_HEADERS,
  ON_SILENCE,
  type PeerDialer,
  REPORTS_PROGRESS,
} from "./peer-dialer.js";
import { RpcMetrics, type RpcMetricsView } from "./rpc-metrics.js";

export interface Http2DialerOptions {
  readonly clock: Clock | undefined;
  readonly random: (() => number) | undefined;
  readonly tls: (() => SecureClientSessionOptions) | undefined;
  readonly maxSessions: number | undefined;
  readonly unref: boolean | undefined;
  readonly idleMs: number | undefined;
  readonly slowLinkMs: number | undefined;
  readonly limits: RpcLimits;
  /** The size limit of a request or a response. */
  readonly maxMessageBytes: number;
  /** Returns a new object, to which a call adds its own headers. @throws TransportError before anything is sent */
  readonly defaultHeaders: () => Record<string, string>;
  /** Classifies a failure for the metrics. */
  readonly classify: (error: unknown) => FailureClass;
  /** Whether the error shows that the connection leads to another server than intended, and must be dropped. */
  readonly isWrongServer: (error: unknown) => boolean;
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
  /** Whether the address was dialled since the last idle check, how many streams are open, and how many of those report progress. */
  readonly usage: { isRecent: boolean; streams: number; reporting: number };
}

export class Http2Dialer implements PeerDialer {
  readonly #options: Http2DialerOptions;
  /** Least recently used first. */
  readonly #dialled = new Map<string, Dialled>();
  /** The most recently used address, which is already last in the map. */
  #newest: string | undefined;
  readonly #closing = new Set<Promise<void>>();
  #closed = false;
  #hasRenewed = false;
  #cancelIdleCheck: Cancel | undefined;

  constructor(options: Http2DialerOptions) {
    this.#options = options;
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

  /** Makes later calls to this address use new connections. Those in flight finish on the old ones. */
  reconnect(address: string): void {
    const dialled = this.#dialled.get(address);
    dialled?.streams.drain();
    dialled?.uploads.drain();
    dialled?.exchange.close();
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
        limits: this.#options.limits,
        slowLinkMs: this.#options.slowLinkMs,
        tls,
        carriesUploads,
        isAtRest: () => this.#isAtRest({ usage, rpcs }),
        unref,
      });
    const session = createSession();
    const streams = new SessionPool(session, createSession);
    const maxBytes = this.#options.maxMessageBytes;
    const rpcs = new Map<string, RpcMetrics>();
    const usage = { isRecent: true, streams: 0, reporting: 0 };
    const uploads = createSession(true);
    const exchangeOn = (shared: Http2Session) =>
      new ExchangeClient({ source: sourceOf(shared), clock, maxResponseBytes: maxBytes });
    const exchange = new ExchangeBySize(exchangeOn(session), exchangeOn(uploads));
    const plain = this.#plainTransport(baseUrl, streams);
    const plainUploads = this.#plainTransport(baseUrl, uploads);
    const onError = (error: unknown): void => {
      // The connection may lead to a former owner of the name's address.
      session.recheckName();
      if (!this.#options.isWrongServer(error)) return;
      for (const each of [session, uploads]) each.reject(new TransportError("refused", describeError(error)));
      exchange.close();
    };
    const measure = <T>(method: string, call: () => Promise<T>): Promise<T> => {
      const counts = rpcs.get(method) ?? new RpcMetrics(clock, this.#options.classify);
      rpcs.set(method, counts);
      return counts.measure(call, onError);
    };
    const transport: Transport = {
      unary: (method, signal, timeoutMs, headers, input, values) =>
        measure(method.name, () => {
          const onSilence = values?.get(ON_SILENCE);
          const kept = <T>(call: Promise<T>, bytes: number): Promise<T> =>
            onSilence === undefined
              ? call
              : (bytes > MAX_SHARED_BYTES ? uploads : session).keepOpenFor(call, onSilence);
          const isRenewal = values?.get(IS_RENEWAL) === true;
          this.#hasRenewed ||= isRenewal;
          // A node reads the shared stream in order, and pauses it under overload.
          const mustOvertake = isRenewal && hasCalls(rpcs, method.name);
          if (mustOvertake || values?.get(NEEDS_RESPONSE_HEADERS) === true || !isBuiltIn(method)) {
            // Large requests have their own session, for the reason given in ExchangeBySize.
            const bytes = encodeInput(method.input, input).length;
            const separate = bytes > MAX_SHARED_BYTES ? plainUploads : plain;
            return kept(separate.unary(method, signal, timeoutMs, headers, input), bytes);
          }
          const own = addHeaders(this.#options.defaultHeaders(), headers);
          const shared: Pick<ExchangeClient, "call"> =
            onSilence === undefined
              ? exchange
              : { call: (call) => kept(exchange.call(call), call.body.length) };
          return callByExchange(shared, method, { signal, timeoutMs, headers: own, input });
        }),
      stream: (method, signal, timeoutMs, headers, input, values) => {
        // Its errors do not pass here, so a stream that is opened again must lead to a new lookup.
        session.recheckName();
        // Every stream of a client has a signal, which aborts however the stream ends.
        if (signal?.aborted === false && this.#options.idleMs !== undefined) {
          const reporting = Number(values?.get(REPORTS_PROGRESS) === true);
          usage.streams += 1;
          usage.reporting += reporting;
          onAbortOf(signal, () => {
            usage.streams -= 1;
            usage.reporting -= reporting;
          });
        }
        return measure(method.name, () => plain.stream(method, signal, timeoutMs, headers, input, values));
      },
    };
    return { session, streams, exchange, uploads, transport, rpcs, usage };
  }

  #plainTransport(baseUrl: string, sessions: SessionPool | Http2Session): Transport {
    const maxBytes = this.#options.maxMessageBytes;
    return callTransport("connect", {
      baseUrl,
      request: (method, path, headers) =>
        sessions.request(method, path, { ...this.#options.defaultHeaders(), ...headers }).catch(refused),
      notifyResponseByteRead: (stream) => sessions.notifyResponseByteRead(stream),
      readMaxBytes: maxBytes,
      writeMaxBytes: maxBytes,
    });
  }

  /** Whether the client follows a view on some node or renews leases, and waits for nothing else at this address. */
  #isAtRest({ usage, rpcs }: Pick<Dialled, "usage" | "rpcs">): boolean {
    if (usage.streams > usage.reporting || hasCalls(rpcs)) return false;
    return this.#hasRenewed || [...this.#dialled.values()].some((any) => any.usage.reporting > 0);
  }

  #scheduleIdleCheck(): Cancel | undefined {
    const { idleMs, clock = backgroundClock } = this.#options;
    if (idleMs === undefined || this.#dialled.size === 0) return undefined;
    return clock.after(idleMs, () => {
      for (const [address, dialled] of this.#dialled) {
        const { usage, rpcs } = dialled;
        const isBusy = usage.streams > 0 || hasCalls(rpcs);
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

function hasCalls(rpcs: Dialled["rpcs"], exceptMethod?: string): boolean {
  return [...rpcs].some(([method, { inFlight }]) => inFlight > 0 && method !== exceptMethod);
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

/** Avoids the `Headers` class for plain objects, because it costs more than the rest of a call. */
function addHeaders(target: Record<string, string>, headers: HeadersInit = {}): Record<string, string> {
  const fields = Symbol.iterator in headers ? new Headers(headers) : Object.entries(headers);
  for (const [name, value] of fields) target[name.toLowerCase()] = String(value);
  return target;
}
