// The dialer of clients and nodes. It adds the cluster's limits, headers and error details to the connections of rpc/dialing.

import type { SecureClientSessionOptions } from "node:http2";
import type { Transport } from "@connectrpc/connect";
import { maxRequestBytes, type TransportLimits, transportLimits } from "../raft/transport/limits.js";
import { type DialledRpcView, Http2Dialer } from "../rpc/dialing/http2-dialer.js";
import type { CandidateConnection, PeerDialer } from "../rpc/dialing/peer-dialer.js";
import {
  classifyFailure,
  describeError,
  type FailureClass,
  TransportError,
} from "../rpc/transport-errors.js";
import { EXPECTED_CLUSTER_HEADER } from "../rpc/wire/headers.js";
import type { Clock } from "../util/clock.js";
import { errorDetail } from "./connect-errors.js";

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

/** A `PeerDialer` that reaches other nodes with Connect over reused HTTP/2 sessions. */
export class ConnectDialer implements PeerDialer, AsyncDisposable {
  readonly #dialer: Http2Dialer;

  constructor(options: ConnectDialerOptions = {}) {
    const { clock, random, tls, maxSessions, unref, idleMs } = options;
    const limits = transportLimits(options.limits);
    this.#dialer = new Http2Dialer({
      clock,
      random,
      tls,
      maxSessions,
      unref,
      idleMs,
      limits,
      maxMessageBytes: maxRequestBytes(limits),
      defaultHeaders: () => defaultHeaders(options),
      classify: failureReason,
      isWrongServer: (error) => errorDetail(error)?.reason === "otherCluster",
    });
  }

  /** @throws TransportError after `close` */
  dial(address: string): Transport {
    return this.#dialer.dial(address);
  }

  dialAnew(address: string): Transport {
    return this.#dialer.dialAnew(address);
  }

  /** @internal */
  dialCandidate(address: string): CandidateConnection {
    return this.#dialer.dialCandidate(address);
  }

  /** Returns call metrics by address and RPC, for the addresses with open sessions. */
  metrics(): readonly DialledRpcView[] {
    return this.#dialer.metrics();
  }

  neverSent(error: unknown): boolean {
    return this.#dialer.neverSent(error);
  }

  /** Closes all sessions. Calls in flight have up to `limits.closeGraceMs` to finish. */
  close(): Promise<void> {
    return this.#dialer.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

function defaultHeaders(options: ConnectDialerOptions): Record<string, string> {
  try {
    const authorization = options.authorization?.();
    const expected = options.expectedCluster?.();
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

/** An error with a reason is a response from the other node, so it counts as `rejected` whatever its code. */
function failureReason(error: unknown): FailureClass {
  return errorDetail(error) === undefined ? classifyFailure(error) : "rejected";
}
