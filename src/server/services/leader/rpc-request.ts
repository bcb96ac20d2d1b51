// An RPC as the router sees it: its deadline and cancellation come from its context, and its errors are ConnectErrors.

import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import {
  type CallPurpose,
  errorDetail,
  factsOfResponse,
  type LeaderView,
  NO_LEADER,
  statedOutcome,
  toConnectError,
  withUnknownOutcome,
} from "../../../protocol/connect-errors.js";
import { ServiceError } from "../../../raft/routing/errors.js";
import { type CallBudgetLimits, RoutedRequest } from "../../../raft/routing/request.js";
import type { CallOptions } from "../../../raft/runtime/calls/calls.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { explainStateFailure } from "../../../raft/runtime/health/state-failure.js";
import { type Failure, isKnownReason, outcomeOfAttempt, REASONS } from "../../../raft/runtime/outcomes.js";
import type { Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import { givenRequestId, isForwarded, newRequestId, REQUEST_ID_HEADER } from "./forwarding.js";
import { markAsHandlerError, withoutMark } from "./handler-errors.js";
import { lazyContextOf } from "./lazy-call-context.js";

export interface RpcServer {
  readonly node: LeaderView;
  readonly clock: Clock;
  readonly logger?: Logger | undefined;
}

/** The response must be sent before the client's deadline. This share of the deadline is reserved for it. */
const MARGIN_SHARE = 0.1;
const MAX_MARGIN_MS = 100;

export class RpcRequest extends RoutedRequest {
  constructor(
    readonly context: HandlerContext,
    private readonly purpose: CallPurpose,
    private readonly server: RpcServer,
    limits: CallBudgetLimits,
    isRepeatable = false,
  ) {
    super(server.clock, limits, limitsOf(context), isRepeatable);
    const requestId = givenRequestId(context);
    if (requestId !== undefined) context.responseHeader.set(REQUEST_ID_HEADER, requestId);
  }

  /**
   * Returns the options for one call of the node.
   * @param withoutSignal avoids the context's signal, which is costly to create. Only a RaftNode understands the result.
   */
  options(withoutSignal = false): CallOptions {
    const deadlineMs = this.requireTime();
    const { ending } = this;
    return withoutSignal && ending !== undefined
      ? { ending, deadlineMs }
      : { signal: this.context.signal, deadlineMs };
  }

  override failureOf(error: unknown): Failure | undefined {
    const failure = error instanceof ConnectError ? responseFailure(error) : super.failureOf(error);
    // Callers act on this verdict of the state machine, so it keeps its reason whatever became of earlier attempts.
    return failure?.reason === "leaseNotFound" ? undefined : failure;
  }

  protected toCallerError(error: unknown): unknown {
    const response = toClientError(
      explainAbort(error, this.context),
      this.purpose,
      this.context,
      this.server,
    );
    return this.attempts.outcome === "notApplied" ? response : withUnknownOutcome(response);
  }
}

/** Replaces `aborted` with its cause: the client's cancellation, its deadline, or the shutdown of this node. */
export function explainAbort<Thrown>(error: Thrown, context: HandlerContext): Thrown | RaftNodeError {
  if (!(error instanceof RaftNodeError) || error.code !== "aborted") return error;
  const { signal } = context;
  if (!signal.aborted) return error;
  const detail = { cause: error, outcome: error.outcome };
  switch (ConnectError.from(signal.reason).code) {
    case Code.DeadlineExceeded:
      return new RaftNodeError("deadlineExceeded", "the client's deadline passed", detail);
    case Code.Unavailable:
      return new RaftNodeError("nodeStopped", "this node stopped while the call was in flight", detail);
    default:
      return new RaftNodeError("aborted", "the client cancelled the call", detail);
  }
}

function limitsOf(context: HandlerContext): CallOptions {
  const timeoutMs = context.timeoutMs();
  const deadlineMs = timeoutMs && timeoutMs - Math.min(MAX_MARGIN_MS, timeoutMs * MARGIN_SHARE);
  const ending = lazyContextOf(context)?.ending;
  return { deadlineMs, ending, signal: ending === undefined ? context.signal : undefined };
}

/** An unknown reason, such as the mark of a handler's error, is passed on to the client. */
function responseFailure(error: ConnectError): Failure | undefined {
  const detail = errorDetail(error);
  if (detail === undefined || !isKnownReason(detail.reason)) return undefined;
  const { reason, leaderAddress } = detail;
  const { outcome, retry } = REASONS[reason];
  return {
    reason,
    message: error.rawMessage,
    lastFailure: factsOfResponse(error)?.lastFailure,
    outcome: outcomeOfAttempt(reason, statedOutcome(detail) ?? outcome),
    isTransient: retry === "router",
    leaderAddress: leaderAddress || undefined,
  };
}

/** Logs the failure of a call, and returns the error for its client. */
export function toClientError(
  error: unknown,
  purpose: CallPurpose,
  context: HandlerContext,
  { node, logger }: RpcServer,
): ConnectError {
  // A removed node only knows a former leader, to which it must not redirect the client.
  const leader = error instanceof ServiceError && error.reason === "notMember" ? NO_LEADER : node;
  const explained = explainStateFailure(error, purpose);
  const response = toConnectError(explained, purpose, leader, givenRequestId(context) ?? newRequestId());
  const { reason, requestId } = errorDetail(response) ?? {};
  const call = { requestId, method: `${context.service.name}/${context.method.name}`, reason };
  if (reason === "internal") logger?.error({ ...call, error }, "a call failed with an unexpected error");
  else logger?.debug(call, "a call ended with an error");
  // The same interceptors have run on both nodes, and a header must not be sent twice.
  for (const name of [...response.metadata.keys()]) {
    if (context.responseHeader.has(name)) response.metadata.delete(name);
  }
  if (!isForwarded(context)) return withoutMark(response);
  return reason === undefined ? markAsHandlerError(response) : response;
}
