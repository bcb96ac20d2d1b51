// Connect transports to other nodes, by address, over reused HTTP/2 sessions. Distinguishes calls that never left this process
// from calls with an unknown outcome.

import type { SecureClientSessionOptions } from "node:http2";
import type { Transport } from "@connectrpc/connect";
import { ConnectError } from "@connectrpc/connect";
import type { Cancel, Clock } from "../../util/clock.js";
import { onAbortOf } from "../../util/shared-signal.js";
import { backgroundClock, systemClock } from "../../util/system-clock.js";
import type { RpcLimits } from "../limits.js";
import {
  classifyFailure,
  DeadlineBeforeSending,
  type FailureClass,
  TransportError,
} from "../transport-errors.js";
import { AddressConnections, type AddressConnectionsOptions } from "./address-connections.js";
import { type CandidateConnection, IS_RENEWAL, type PeerDialer, REPORTS_PROGRESS } from "./peer-dialer.js";
import { RpcMetrics, type RpcMetricsView } from "./rpc-metrics.js";

export interface Http2DialerOptions
  extends Pick<AddressConnectionsOptions, "maxMessageBytes" | "defaultHeaders"> {
  readonly clock: Clock | undefined;
  readonly random: (() => number) | undefined;
  readonly tls: (() => SecureClientSessionOptions) | undefined;
  readonly maxSessions: number | undefined;
  readonly unref: boolean | undefined;
  readonly idleMs: number | undefined;
  readonly limits: RpcLimits;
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

/** The calls to one address. */
interface Calls {
  readonly rpcs: Map<string, RpcMetrics>;
  /** Whether the address was dialled since the last idle check, how many streams are open, and how many of those report progress. */
  readonly usage: { isRecent: boolean; streams: number; reporting: number };
}

interface Dialled extends Calls {
  connections: AddressConnections;
  readonly transport: Transport;
}

export class Http2Dialer implements PeerDialer {
  readonly #options: Http2DialerOptions;
  readonly #clock: Clock;
  /** Least recently used first. */
  readonly #dialled = new Map<string, Dialled>();
  /** The most recently used address, which is already last in the map. */
  #newest: string | undefined;
  /** Candidates, and the connections that they have replaced, until those have drained. */
  readonly #others = new Set<AddressConnections>();
  readonly #closing = new Set<Promise<void>>();
  #closed = false;
  #hasRenewed = false;
  #cancelIdleCheck: Cancel | undefined;

  constructor(options: Http2DialerOptions) {
    this.#options = options;
    this.#clock = options.clock ?? (options.unref === true ? backgroundClock : systemClock);
  }

  /** @throws TransportError after `close` */
  dial(address: string): Transport {
    return this.#use(address).transport;
  }

  dialAnew(address: string): Transport {
    const { connections, transport } = this.#use(address);
    connections.session.endBackoff();
    return transport;
  }

  /** @throws TransportError after `close` */
  dialCandidate(address: string): CandidateConnection {
    const dialled = this.#use(address);
    const isCandidate = (): boolean => dialled.connections !== candidate;
    // No other node could serve a candidate's probe, so a slow handshake need not fail it.
    const candidate: AddressConnections = this.#connect(address, dialled, isCandidate);
    this.#others.add(candidate);
    return {
      transport: this.#transport(dialled, () => candidate),
      adopt: () => {
        if (this.#dialled.get(address) !== dialled) return this.#close(candidate);
        const former = dialled.connections;
        dialled.connections = candidate;
        this.#others.delete(candidate);
        this.#others.add(former);
        void former.drain().then(() => this.#others.delete(former));
      },
      close: () => this.#close(candidate),
    };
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
    for (const dialled of this.#dialled.values()) this.#close(dialled.connections);
    for (const connections of this.#others) this.#close(connections);
    this.#dialled.clear();
    await Promise.all(this.#closing);
  }

  #use(address: string): Dialled {
    if (this.#closed) throw new TransportError("refused", "the connections to other nodes were closed");
    const known = this.#dialled.get(address);
    if (known !== undefined) known.usage.isRecent = true;
    if (known !== undefined && address === this.#newest) return known;
    this.#dialled.delete(address);
    const dialled = known ?? this.#open(address);
    this.#dialled.set(address, dialled);
    this.#newest = address;
    this.#evict();
    this.#cancelIdleCheck ??= this.#scheduleIdleCheck();
    return dialled;
  }

  #open(address: string): Dialled {
    const usage = { isRecent: true, streams: 0, reporting: 0 };
    const calls: Calls = { rpcs: new Map(), usage };
    const dialled: Dialled = {
      ...calls,
      connections: this.#connect(address, calls),
      transport: this.#transport(calls, () => dialled.connections),
    };
    return dialled;
  }

  #connect(address: string, calls: Calls, awaitsSlowHandshake?: () => boolean): AddressConnections {
    const { random = Math.random } = this.#options;
    const isAtRest = (): boolean => this.#isAtRest(calls);
    const own = { clock: this.#clock, random, isAtRest, awaitsSlowHandshake };
    return new AddressConnections(address, { ...this.#options, ...own });
  }

  /** @param current is asked for each call, because callers may keep the transport while its connections are replaced */
  #transport({ rpcs, usage }: Calls, current: () => AddressConnections): Transport {
    const measure = <T>(
      method: string,
      call: (connections: AddressConnections) => Promise<T>,
    ): Promise<T> => {
      const connections = current();
      const counts = rpcs.get(method) ?? new RpcMetrics(this.#clock, this.#options.classify);
      rpcs.set(method, counts);
      const onError = (error: unknown): void => {
        // The connection may lead to a former owner of the name's address.
        connections.session.recheckName();
        if (this.#options.isWrongServer(error)) connections.reject(error);
      };
      return counts.measure(() => call(connections), onError);
    };
    return {
      unary: (method, signal, timeoutMs, headers, input, values) =>
        measure(method.name, (connections) => {
          const isRenewal = values?.get(IS_RENEWAL) === true;
          this.#hasRenewed ||= isRenewal;
          // A node reads the shared stream in order, and pauses it under overload.
          const mustOvertake = isRenewal && hasCalls(rpcs, method.name);
          return connections.unary(method, { signal, timeoutMs, headers, input, values }, mustOvertake);
        }),
      stream: (method, signal, timeoutMs, headers, input, values) => {
        // Its errors do not pass here, so a stream that is opened again must lead to a new lookup.
        current().session.recheckName();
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
        return measure(method.name, ({ stream }) =>
          stream(method, signal, timeoutMs, headers, input, values),
        );
      },
    };
  }

  /** Whether the client follows a view on some node or renews leases, and waits for nothing else at this address. */
  #isAtRest({ usage, rpcs }: Calls): boolean {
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
          this.#close(dialled.connections);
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
      this.#close(dialled.connections);
      return;
    }
  }

  #close(connections: AddressConnections): void {
    this.#others.delete(connections);
    const closing = connections.close().finally(() => this.#closing.delete(closing));
    this.#closing.add(closing);
  }
}

function hasCalls(rpcs: Calls["rpcs"], exceptMethod?: string): boolean {
  return [...rpcs].some(([method, { inFlight }]) => inFlight > 0 && method !== exceptMethod);
}
