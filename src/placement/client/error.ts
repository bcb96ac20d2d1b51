// What a PlacementClient throws: one class, whose fields say what may be concluded.

import { Code, ConnectError } from "@connectrpc/connect";
import { ErrorDetail_Outcome } from "../../gen/service_pb.js";
import { isTlsMismatch, TransportError } from "../../rpc/transport-errors.js";
import { type ErrorReason, errorDetail, isKnownReason } from "../../services/connect-errors.js";

/**
 * - `notApplied`: nothing was changed and nothing will be: safe to send again.
 * - `unknown`: a change was sent, and may or may not take effect, now or later.
 * - `applied`: it took effect, once; only its answer is lost.
 */
export type WriteOutcome = "notApplied" | "unknown" | "applied";

export class PlacementError extends Error {
  override readonly name = "PlacementError";

  constructor(
    message: string,
    /** A stable word: those of docs/errors.md, or `unreachable` when no endpoint could be connected to. */
    readonly reason: string,
    /** Of a read: always `notApplied`. */
    readonly outcome: WriteOutcome,
    /** The node that answered or failed last. */
    readonly endpoint: string | undefined,
    cause: unknown,
  ) {
    super(message, { cause });
  }

  /** Under which the node's log has more about the call; undefined when no node answered. */
  get requestId(): string | undefined {
    return errorDetail(this.cause)?.requestId || undefined;
  }
}

/** What was asked for makes no sense: nothing was sent. */
export function invalidArgument(message: string, cause?: unknown): PlacementError {
  return new PlacementError(message, "invalidArgument", "notApplied", undefined, cause);
}

/** A failed attempt. */
export interface Failure {
  readonly endpoint: string;
  readonly reason: string;
  readonly message: string;
  /** The attempt certainly changed nothing. */
  readonly notApplied: boolean;
  /** An attempt, this or an earlier one, has certainly been applied. */
  readonly applied: boolean;
  /** Asking again, there or elsewhere, may help. */
  readonly isRetryable: boolean;
  /** This node will fail again until an operator changes something; another one may succeed. */
  readonly isPermanentThere: boolean;
  /** Who leads, if the answer said so. */
  readonly leaderAddress: string | undefined;
  /** Not to be asked again before this long has passed. */
  readonly retryAfterMs: number;
  readonly cause: unknown;
}

/** Reasons that would be the same on every node and at any time. */
const FINAL_REASONS: ReadonlySet<string> = new Set<ErrorReason>([
  "invalidArgument",
  "tooLarge",
  "membershipRefused",
  "compacted",
  "sessionExpired",
  "answerLost",
  "txnAnswerLost",
  "leaseNotFound",
  "unsupported",
  "unauthenticated",
  "permissionDenied",
]);

export function failureOf(
  error: unknown,
  endpoint: string,
  changes: boolean,
  neverSent: (error: unknown) => boolean,
): Failure {
  const detail = errorDetail(error);
  const cause = error;
  const message = error instanceof ConnectError ? error.rawMessage : String(error);
  if (detail !== undefined) {
    const notApplied = !changes || detail.outcome === ErrorDetail_Outcome.NOT_APPLIED;
    return {
      endpoint,
      reason: detail.reason,
      message,
      notApplied,
      applied: detail.outcome === ErrorDetail_Outcome.APPLIED,
      isRetryable: isKnownReason(detail.reason) && !FINAL_REASONS.has(detail.reason),
      // Nodes that belong to no cluster, or not to this group, do not change that by themselves.
      isPermanentThere: detail.reason === "notMember" || detail.reason === "unknownGroup",
      leaderAddress: detail.leaderAddress === "" ? undefined : detail.leaderAddress,
      retryAfterMs: detail.retryAfterMs,
      cause,
    };
  }
  const common = {
    endpoint,
    message: message.includes(endpoint) ? message : `${endpoint}: ${message}`,
    applied: false,
    isPermanentThere: isTlsMismatch(error),
    leaderAddress: undefined,
    retryAfterMs: 0,
    cause,
  };
  const code = error instanceof ConnectError ? error.code : Code.Unknown;
  const isLate = code === Code.DeadlineExceeded;
  if (neverSent(error)) {
    const reason = isLate ? "deadlineExceeded" : "unreachable";
    return { ...common, reason, notApplied: true, isRetryable: true };
  }
  if (REFUSING_CODES.has(code)) {
    // An answer that is too large for this side is no refusal.
    const isAnswered = error instanceof ConnectError && error.cause instanceof TransportError;
    const refused = { ...common, reason: Code[code].toLowerCase(), notApplied: !changes || !isAnswered };
    // While a cluster is upgraded, another node may know the call already.
    if (code === Code.Unimplemented) return { ...refused, isRetryable: true, isPermanentThere: true };
    return { ...refused, isRetryable: false };
  }
  const reason = isLate ? "deadlineExceeded" : "connectionLost";
  return { ...common, reason, notApplied: !changes, isRetryable: true };
}

/** Answers that mean "not in this form", from whatever listens there. */
const REFUSING_CODES: ReadonlySet<Code> = new Set([
  Code.InvalidArgument,
  Code.NotFound,
  Code.PermissionDenied,
  Code.Unauthenticated,
  Code.Unimplemented,
  Code.ResourceExhausted,
]);
