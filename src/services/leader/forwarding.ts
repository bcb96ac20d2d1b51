// Forwards a call to the leader, over one hop, and determines its outcome when it fails.

import {
  Code,
  ConnectError,
  createContextKey,
  type HandlerContext,
  type Transport,
} from "@connectrpc/connect";
import { RaftNodeError } from "../../node/errors.js";
import type { Clock } from "../../node/ports.js";
import type { CallOptions } from "../../node/requests/calls.js";
import type { TracePropagation } from "../../node/tracing.js";
import { withPooledSignal } from "../../util/pooled-signal.js";
import { bearer } from "../access/access-tokens.js";
import { errorDetail, ServiceError } from "../connect-errors.js";
import type { CallBudget } from "./call-budget.js";
import { FormerLeaderTimeout } from "./former-leader-timeout.js";
import { lazyContextOf } from "./lazy-call-context.js";
import type { RoutedNode } from "./leader-calls.js";
import { givenRequestId, REQUEST_ID_HEADER } from "./request-id.js";
import { ForwardedCallLost } from "./unknown-outcome.js";

/** The values of `Forwarding`. */
export const FORWARDING = ["forward", "refuse"] as const;

/**
 * How a follower handles writes and linearizable reads.
 * - `forward`: it serves them through the leader, and waits for elections to end.
 * - `refuse`: it responds at once with `notLeader` (FailedPrecondition) and the leader's address.
 */
export type Forwarding = (typeof FORWARDING)[number];

/** Marks a forwarded call, which is never forwarded again. */
export const FORWARDED_HEADER = "raft-forwarded";

/** Set on a unary call whose response headers are needed. Calls that share a stream have none. */
export const NEEDS_RESPONSE_HEADERS = createContextKey(false, { description: "needs response headers" });

/** The headers of W3C Trace Context and Baggage. */
const TRACE_HEADERS = ["traceparent", "tracestate", "baggage"];

/** Connects to other nodes. */
export interface PeerDialer {
  /** Returns a transport to `host:port`. Transports are cached. */
  dial(address: string): Transport;
  /** Like `dial`, but the next call connects even if an attempt has just failed. Default: `dial` is used. */
  dialAnew?(address: string): Transport;
  /** Whether a call that failed with this error certainly never reached the other side. */
  neverSent(error: unknown): boolean;
}

/** An operation that only the leader can run. */
export interface LeaderOperation<T> {
  /** Set it if `here` only passes its options to the node, and `there` only to one call. That saves creating a signal. */
  readonly withoutSignal?: boolean;
  /** @deprecated Use `withoutSignal`. */
  readonly lean?: boolean;
  /** The operation is idempotent, like a write with an id, so it may run again after an unknown outcome. */
  readonly repeatable?: boolean;
  /** The operation does not use the replicated state, so it also runs on a leader that has not caught up. */
  readonly needsNoState?: boolean;
  /** The operation is forwarded even with `forwarding: "refuse"`, because there is no client that could be redirected. */
  readonly alwaysForward?: boolean;
  /** Runs the operation when this node is the leader. */
  here(options: CallOptions): Promise<T>;
  /** Calls the leader through `transport`. It must pass the options on unchanged. */
  there(transport: Transport, options: ForwardOptions): Promise<T>;
}

/** The call options that `LeaderOperation.there` must pass on to the leader. */
export interface ForwardOptions {
  readonly signal: AbortSignal;
  readonly timeoutMs: number;
  readonly headers: Readonly<Record<string, string>>;
}

export class Forwarder {
  readonly #formerLeaderTimeout: FormerLeaderTimeout;

  constructor(
    private readonly node: Pick<RoutedNode, "id" | "leaderAddress" | "on">,
    private readonly dialer: PeerDialer,
    clock: Clock,
    private readonly tracing?: TracePropagation,
    private readonly identityHeaders?: (context: HandlerContext) => ForwardOptions["headers"],
  ) {
    this.#formerLeaderTimeout = new FormerLeaderTimeout(node, clock);
  }

  /** @throws the leader's error, or the reason why there was no response */
  async forward<T>(
    address: string,
    operation: LeaderOperation<T>,
    budget: CallBudget,
    context: HandlerContext,
  ): Promise<T> {
    const { ending, deadlineMs = 0 } = optionsFor(operation, budget);
    const headers = clientHeadersOf(context);
    Object.assign(headers, this.identityHeaders?.(context));
    headers[FORWARDED_HEADER] = this.node.id.toString();
    this.tracing?.inject(headers);
    try {
      const timeoutMs = Math.max(1, Math.floor(deadlineMs));
      const call = (signal: AbortSignal): Promise<T> =>
        operation.there(this.dialer.dial(address), { signal, timeoutMs, headers });
      const response = ending === undefined ? call(budget.signal) : withPooledSignal(ending, call);
      return await this.#formerLeaderTimeout.apply(response, address, operation.repeatable);
    } catch (error) {
      if (errorDetail(error) !== undefined) throw error;
      if (error instanceof ConnectError && error.code === Code.Unimplemented) {
        const problem = `the leader at ${address} does not serve this call: ${error.rawMessage}`;
        throw new ServiceError("unsupported", problem);
      }
      if (this.dialer.neverSent(error)) {
        throw new RaftNodeError("noLeader", `the leader at ${address} cannot be reached`, { cause: error });
      }
      if (budget.signal.aborted)
        throw new RaftNodeError("aborted", "the call was cancelled", { cause: error });
      if (budget.remainingMs <= 0) throw deadlineExceeded(budget, error);
      throw new ForwardedCallLost(`the call to the leader at ${address} was lost before its response`, error);
    }
  }
}

/** Returns the options for one attempt of `operation`, without a signal if the operation needs none. */
export function optionsFor(
  { lean, withoutSignal = lean }: Pick<LeaderOperation<unknown>, "lean" | "withoutSignal">,
  budget: CallBudget,
): CallOptions {
  return withoutSignal === true ? budget.optionsWithoutSignal() : budget.options();
}

function deadlineExceeded(budget: CallBudget, cause: unknown): RaftNodeError {
  const message = `the leader did not respond within ${Math.round(budget.deadlineMs)} ms`;
  return new RaftNodeError("deadlineExceeded", message, { cause });
}

export function isForwarded(context: HandlerContext): boolean {
  return hasHeader(context, FORWARDED_HEADER);
}

export function isTraced(context: HandlerContext): boolean {
  return hasHeader(context, "traceparent");
}

function hasHeader(context: HandlerContext, name: string): boolean {
  return lazyContextOf(context)?.hasRequestHeader(name) ?? context.requestHeader.has(name);
}

/** Returns the client's credentials, request id and trace context. The leader authorizes the call again. */
export function clientHeadersOf(context: HandlerContext): Record<string, string> {
  const headers: Record<string, string> = {};
  // Without `authorization`, the call would carry this node's own token. etcd's clients use `token`.
  const token = headerOf(context, "token");
  const authorization = headerOf(context, "authorization") ?? (token && bearer(token));
  if (authorization !== null) headers["authorization"] = authorization;
  const requestId = givenRequestId(context);
  if (requestId !== undefined) headers[REQUEST_ID_HEADER] = requestId;
  for (const name of TRACE_HEADERS) {
    const value = headerOf(context, name);
    if (value !== null) headers[name] = value;
  }
  return headers;
}

function headerOf(context: HandlerContext, name: string): string | null {
  return hasHeader(context, name) ? context.requestHeader.get(name) : null;
}
