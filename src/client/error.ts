// The error that a PlacementClient throws, and the classification of failed attempts.

import { Code, ConnectError } from "@connectrpc/connect";
import { errorDetail, statedOutcome } from "../protocol/connect-errors.js";
import {
  type Failure,
  isKnownReason,
  outcomeOfAttempt,
  REASONS,
  type WriteOutcome,
} from "../raft/runtime/outcomes.js";
import { isTlsMismatch } from "../rpc/transport-errors.js";
import { isAboutResponse, rowOf } from "./failure-table.js";

/** The error that a `PlacementClient` call throws. `reason` gives the cause, and `outcome` says whether a write took effect. */
export class PlacementError extends Error {
  override readonly name = "PlacementError";

  constructor(
    message: string,
    /** A stable error code from docs/reference/errors.md, or `unreachable` if no endpoint could be connected to. */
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

export function clientError(prefix: string, failure: AttemptFailure, outcome: WriteOutcome): PlacementError {
  const { message, reason, endpoint, cause } = failure;
  return new PlacementError(`${prefix}${message}`, reason, outcome, endpoint, cause);
}

/** A failed attempt of a client. */
export interface AttemptFailure extends Failure {
  readonly endpoint: string;
  /** True if this node will keep failing until an operator intervenes. Another node may succeed. */
  readonly isPermanentThere: boolean;
  /** The minimum delay before a retry. */
  readonly retryAfterMs: number;
  readonly cause: unknown;
}

/** @param changes whether the call is a write. The outcome of a read is always `notApplied`. */
export function failureOf(
  error: unknown,
  endpoint: string,
  changes: boolean,
  neverSent: (error: unknown) => boolean,
): AttemptFailure {
  const detail = errorDetail(error);
  const message = error instanceof ConnectError ? error.rawMessage : String(error);
  if (detail !== undefined) {
    const { reason, leaderAddress, retryAfterMs } = detail;
    const row = isKnownReason(reason) ? REASONS[reason] : undefined;
    return {
      endpoint,
      reason,
      message,
      outcome: changes ? outcomeOfAttempt(reason, statedOutcome(detail) ?? "unknown") : "notApplied",
      isTransient: row !== undefined && row.retry !== "never",
      isPermanentThere: row?.isPermanentThere === true,
      leaderAddress: leaderAddress || undefined,
      retryAfterMs,
      cause: error,
    };
  }
  const { reason, code, isRefusal = false, triesOthers = false } = rowOf(error);
  const isLate = code === Code.DeadlineExceeded;
  const lost: AttemptFailure = {
    endpoint,
    reason: isLate ? "deadlineExceeded" : "connectionLost",
    message: message.includes(endpoint) ? message : `${endpoint}: ${message}`,
    outcome: changes ? "unknown" : "notApplied",
    isTransient: true,
    isPermanentThere: isTlsMismatch(error),
    retryAfterMs: 0,
    cause: error,
  };
  if (neverSent(error))
    return { ...lost, reason: isLate ? lost.reason : "unreachable", outcome: "notApplied" };
  if (!isRefusal) return lost;
  if (reason === "inboxFull")
    return { ...lost, reason, outcome: "notApplied", retryAfterMs: REASONS[reason].retryAfterMs ?? 0 };
  return {
    ...lost,
    reason: Code[code].toLowerCase(),
    outcome: isAboutResponse(error) ? lost.outcome : "notApplied",
    isTransient: triesOthers,
    isPermanentThere: triesOthers || lost.isPermanentThere,
  };
}
