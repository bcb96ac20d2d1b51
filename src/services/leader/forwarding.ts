// Sends a call on to the leader, one hop away: what goes along with it, and what may be concluded when it fails.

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
import { bearer } from "../access/access-tokens.js";
import { errorDetail, ServiceError } from "../connect-errors.js";
import type { CallBudget } from "./call-budget.js";
import { FormerLeaderTimeout } from "./former-leader-timeout.js";
import { lazyContextOf } from "./lazy-call-context.js";
import type { RoutedNode } from "./leader-calls.js";
import { givenRequestId, REQUEST_ID_HEADER } from "./request-id.js";
import { ForwardedCallLost } from "./unknown-outcome.js";

/**
 * What a node that does not lead does with writes and linearizable reads:
 * - `forward`: has them done at the leader, and waits out elections.
 * - `refuse`: answers `notLeader` (FailedPrecondition) with who leads, at once.
 */
export const FORWARDING = ["forward", "refuse"] as const;

export type Forwarding = (typeof FORWARDING)[number];

/** Marks a call that a node sends on for a client: the receiver answers it, and never forwards it again. */
export const FORWARDED_HEADER = "raft-forwarded";

/** Set on a unary call whose response headers are needed. Calls that share a stream have none. */
export const NEEDS_RESPONSE_HEADERS = createContextKey(false, { description: "needs response headers" });

/** The headers of W3C Trace Context and Baggage. */
const TRACE_HEADERS = ["traceparent", "tracestate", "baggage"];

/** How other nodes are reached. */
export interface PeerDialer {
  /** A transport to `host:port`, kept and reused. */
  dial(address: string): Transport;
  /**
   * As `dial`, for callers that have to know what is there now: its next call connects even if that has just failed. Absent: so
   * does `dial`.
   */
  dialAnew?(address: string): Transport;
  /** Whether a call that failed with this error certainly never reached the other side. */
  neverSent(error: unknown): boolean;
}

/** One operation that only the leader can do. */
export interface LeaderOperation<T> {
  /** `here` only passes its options on to the node: then they need no signal, which is cheaper. */
  readonly withoutSignal?: boolean;
  /** @deprecated the old name of `withoutSignal` */
  readonly lean?: boolean;
  /** Doing it again does no more than doing it once, and has the same answer: a write with an id, for one. */
  readonly repeatable?: boolean;
  /** Changes nothing that is replicated, and is wanted of a leader that lags, too. */
  readonly needsNoState?: boolean;
  /** On this node, which leads. */
  here(options: CallOptions): Promise<T>;
  /** On the node behind `transport`. The options must be passed on as they are. */
  there(transport: Transport, options: ForwardOptions): Promise<T>;
}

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
  ) {
    this.#formerLeaderTimeout = new FormerLeaderTimeout(node, clock);
  }

  /** @throws what the leader has answered, or why there is no answer */
  async forward<T>(
    address: string,
    operation: LeaderOperation<T>,
    budget: CallBudget,
    context: HandlerContext,
  ): Promise<T> {
    const { signal, deadlineMs } = budget.options();
    const headers = { ...clientHeadersOf(context), [FORWARDED_HEADER]: this.node.id.toString() };
    this.tracing?.inject(headers);
    try {
      const answer = operation.there(this.dialer.dial(address), {
        signal,
        timeoutMs: Math.max(1, Math.floor(deadlineMs)),
        headers,
      });
      return await this.#formerLeaderTimeout.apply(answer, address, operation.repeatable);
    } catch (error) {
      if (errorDetail(error) !== undefined) throw error;
      if (error instanceof ConnectError && error.code === Code.Unimplemented) {
        const problem = `the leader at ${address} does not serve this call: ${error.rawMessage}`;
        throw new ServiceError("unsupported", problem);
      }
      if (this.dialer.neverSent(error)) {
        throw new RaftNodeError("noLeader", `the leader at ${address} cannot be reached`, { cause: error });
      }
      if (signal.aborted) throw new RaftNodeError("aborted", "the call was cancelled", { cause: error });
      if (budget.remainingMs <= 0) throw deadlineExceeded(budget, error);
      throw new ForwardedCallLost(`the call to the leader at ${address} was lost before its answer`, error);
    }
  }
}

function deadlineExceeded(budget: CallBudget, cause: unknown): RaftNodeError {
  const message = `the leader did not answer within ${Math.round(budget.deadlineMs)} ms`;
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

/** What a client showed goes with its call: the leader authorizes it again, and this node lends it nothing. */
export function clientHeadersOf(context: HandlerContext): ForwardOptions["headers"] {
  // Without the first, this node would show its own; etcd's clients have the second.
  const token = context.requestHeader.get("token");
  const authorization = context.requestHeader.get("authorization") ?? (token && bearer(token));
  const requestId = givenRequestId(context);
  const headers: Record<string, string> = {
    ...(authorization !== null && { authorization }),
    ...(requestId !== undefined && { [REQUEST_ID_HEADER]: requestId }),
  };
  for (const name of TRACE_HEADERS) {
    const value = context.requestHeader.get(name);
    if (value !== null) headers[name] = value;
  }
  return headers;
}
