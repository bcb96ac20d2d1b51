// The error that a PlacementClient throws, and the classification of failed attempts.

import { Code, ConnectError } from "@connectrpc/connect";
import { ErrorDetail_Outcome } from "../gen/service_pb.js";
import type { WriteOutcome } from "../node/outcomes.js";
import { type ErrorReason, isKnownReason } from "../node/outcomes.js";
import { isTlsMismatch, TransportError } from "../rpc/transport-errors.js";
import { errorDetail } from "../services/connect-errors.js";

/** The error that a `PlacementClient` call throws. `reason` gives the cause, and `outcome` says whether a write took effect. */
export class PlacementError extends Error {
  override readonly name = "PlacementError";

  constructor(
    message: string,
    /** A stable error code from docs/errors.md, or `unreachable` if no endpoint could be connected to. */
    readonly reason: string,
    /** Whether the write took effect. Always `notApplied` for a read. */
    readonly outcome: WriteOutcome,
    /** The last node that responded or failed. */
    readonly endpoint: string | undefined,
    cause: unknown,
  ) {
    super(message, { cause });
  }

  /** The id of the call in the node's log, or undefined if no node responded. */
  get requestId(): string | undefined {
    return errorDetail(this.cause)?.requestId || undefined;
  }
}

/** Creates the error for an invalid argument that was detected before anything was sent. */
export function invalidArgument(message: string, cause?: unknown): PlacementError {
  return new PlacementError(message, "invalidArgument", "notApplied", undefined, cause);
}

/** A failed attempt. */
export interface Failure {
  readonly endpoint: string;
  readonly reason: string;
  readonly message: string;
  /** True if the attempt certainly changed nothing. */
  readonly notApplied: boolean;
  /** True if this attempt or an earlier one was certainly applied. */
  readonly applied: boolean;
  /** Whether a retry, on this node or another, may succeed. */
  readonly isRetryable: boolean;
  /** True if this node will keep failing until an operator intervenes. Another node may succeed. */
  readonly isPermanentThere: boolean;
  /** The leader's address, if the response included it. */
  readonly leaderAddress: string | undefined;
  /** The minimum delay before a retry. */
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
      // A node outside any cluster, or outside this group, does not join by itself.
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
  if (REFUSING_CODES.has(code) && !isCutShort(error)) {
    // A response that is too large for the client does not mean that the server rejected the call.
    const hasResponse = error instanceof ConnectError && error.cause instanceof TransportError;
    const refused = { ...common, reason: Code[code].toLowerCase(), notApplied: !changes || !hasResponse };
    // During a rolling upgrade, another node may already support the call.
    if (code === Code.Unimplemented) return { ...refused, isRetryable: true, isPermanentThere: true };
    return { ...refused, isRetryable: false };
  }
  const reason = isLate ? "deadlineExceeded" : "connectionLost";
  return { ...common, reason, notApplied: !changes, isRetryable: true };
}

/** connect-es reports a response that ends too early as an invalid argument. Proxies end one like that when their node dies. */
function isCutShort(error: unknown): boolean {
  return (
    error instanceof ConnectError && error.code === Code.InvalidArgument && CUT_SHORT.test(error.rawMessage)
  );
}

const CUT_SHORT = /^protocol error: (missing EndStreamResponse|incomplete envelope|promised \d+ bytes)/;

/** Codes with which any server rejects the request as it was sent. */
const REFUSING_CODES: ReadonlySet<Code> = new Set([
  Code.InvalidArgument,
  Code.NotFound,
  Code.PermissionDenied,
  Code.Unauthenticated,
  Code.Unimplemented,
  Code.ResourceExhausted,
]);
