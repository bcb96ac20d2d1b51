// Decides whether a failed call may have had an effect, and creates the error that tells the caller so.
//
// Passing on the last error could mislead the caller into repeating a write. That error may say "not applied" although an earlier
// attempt got through, or although an application's handler had completed one write before its next one failed. So `attemptFailure`
// judges a whole attempt, and `callError` reports the outcome of all attempts together.

import { create, type DescMethod, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { type ErrorDetail, ErrorDetail_Outcome, ErrorDetailSchema } from "../../gen/raftnode/common_pb.js";
import { HANDLER_FAILED } from "../../protocol/command-errors.js";
import { errorDetail, NO_LEADER, toConnectError } from "../../protocol/connect-errors.js";
import { rejectionOf } from "../../protocol/rejections.js";
import { hasSideEffects, isIdempotent, wasNotStarted } from "../../protocol/retry-safety.js";
import { ServiceError } from "../../raft/routing/errors.js";
import { isBuiltIn } from "../../rpc/calls/built-in.js";
import { withOriginOf } from "../../rpc/wire/error-metadata.js";
import { type AttemptFailure, failureOf, type PlacementError } from "../error.js";
import { RetriesExhausted } from "../failover.js";
import { rowOf } from "../failure-table.js";

const { NOT_APPLIED, UNKNOWN, UNSPECIFIED } = ErrorDetail_Outcome;

/** The call was not sent, because its node failed the probe. */
export class NotSent extends Error {
  constructor(cause: unknown = new ConnectError("the node does not respond", Code.Unavailable)) {
    super("the call was not sent", { cause });
  }
}

/** The stream was not opened again, and no other node would help. */
export class CannotContinue extends ServiceError {}

/** Whether a running node sent this error. Only received errors have details or headers; proxies and stopping nodes send `Unavailable`. */
export function isResponse(error: unknown): boolean {
  if (!(error instanceof ConnectError)) return false;
  if (error.code === Code.Unavailable) return rejectionOf(error) !== undefined;
  // A plain 404 may have no headers.
  return error.code === Code.Unimplemented || error.details.length > 0 || [...error.metadata].length > 0;
}

/**
 * Whether the outcome in a method's errors covers the whole attempt, and another node may serve what one does not. The built-in
 * services promise that. The transport relies on it only where a retry is safe anyway.
 */
export function statesOutcome(method: DescMethod): boolean {
  return isBuiltIn(method) && isIdempotent(method);
}

export function attemptFailure(
  method: DescMethod,
  error: unknown,
  endpoint: string,
  neverSent: (error: unknown) => boolean,
): AttemptFailure {
  if (error instanceof NotSent) return failureOf(error.cause, endpoint, false, () => true);
  if (error instanceof CannotContinue) {
    const cause = toConnectError(error, "read", NO_LEADER);
    return { ...failureOf(cause, endpoint, false, neverSent), message: error.message, isTransient: false };
  }
  const failure = failureOf(error, endpoint, hasSideEffects(method), neverSent);
  if (statesOutcome(method) && (errorDetail(error) !== undefined || rowOf(error).isRefusal === true))
    return failure;
  // Built-in calls share a stream, on which errors have no headers.
  const isNotStarted =
    wasNotStarted(error, method) || (isBuiltIn(method) && failure.reason === "otherCluster");
  // The outcome in a handler's error describes only its last operation, so it does not prove that the call had no effect.
  const isHarmless = !hasSideEffects(method) || neverSent(error) || isNotStarted;
  const isHandlerError = isResponse(error) && errorDetail(error) === undefined;
  return {
    ...failure,
    outcome: isHarmless ? "notApplied" : "unknown",
    isTransient: failure.isTransient && !isHandlerError,
  };
}

/**
 * Returns a node's final response unchanged. Any other failure gets an ErrorDetail with the outcome of the whole call.
 * @param hasOwnKey whether an earlier call may have had the same idempotency key
 */
export function callError(
  method: DescMethod,
  error: PlacementError,
  failures: readonly AttemptFailure[],
  hasOwnKey = false,
): ConnectError {
  const cause = ConnectError.from(error.cause);
  const last = failures.at(-1);
  const code = codeOf(method, error, last);
  const detail = errorDetail(cause);
  const row = rowOf(cause);
  const isBareRefusal = detail === undefined && statesOutcome(method) && row.isRefusal === true;
  const hasOutcome = detail !== undefined || isBareRefusal;
  const hidesEarlierAttempt =
    hasOutcome && failures.slice(0, -1).some(({ outcome }) => outcome !== "notApplied");
  // These codes alone do not tell the caller whether the request or the response was refused.
  const lacksOutcome = isBareRefusal && row.isRemoteOnly !== true && hasSideEffects(method);
  if (code === undefined && !hidesEarlierAttempt && !lacksOutcome) return cause;
  const outcome = error.outcome === "notApplied" ? NOT_APPLIED : UNKNOWN;
  const isUnsafe = code === Code.Unavailable && outcome === UNKNOWN && !isIdempotent(method);
  const note = isUnsafe
    ? `; the handler may have run, and ${method.name} declares no idempotency_level, so it was not retried`
    : "";
  const result = new ConnectError(error.message + note, code ?? cause.code, cause.metadata, undefined, cause);
  result.details = [
    encoded({
      ...create(ErrorDetailSchema, detail),
      reason: isBareRefusal && code === undefined ? row.reason : error.reason,
      outcome: hasOwnKey ? UNKNOWN : outcome,
    }),
    ...(detail === undefined ? cause.details : []),
  ];
  return withOriginOf(cause, result);
}

/** Whether a caller would conclude from this error that the call had no effect. */
export function deniesEffect(method: DescMethod, error: unknown): boolean {
  const outcome = errorDetail(error)?.outcome ?? UNSPECIFIED;
  const { reason, isRefusal = false } = rowOf(error);
  if (outcome === NOT_APPLIED || reason === HANDLER_FAILED) return true;
  return outcome === UNSPECIFIED && isRefusal && statesOutcome(method);
}

/** The caller's own code may throw an error that claims "not applied" after a write was sent. This changes that to "unknown". */
export function withoutDenial(method: DescMethod, thrown: unknown): unknown {
  if (!hasSideEffects(method) || !deniesEffect(method, thrown)) return thrown;
  const original = ConnectError.from(thrown);
  const { rawMessage, code, metadata, details } = original;
  const error = new ConnectError(rawMessage, code, metadata, undefined, thrown);
  error.details = [
    encoded(create(ErrorDetailSchema, { reason: "outcomeUnknown", outcome: UNKNOWN })),
    ...details.filter(
      (detail) => ("type" in detail ? detail.type : detail.desc.typeName) !== ErrorDetailSchema.typeName,
    ),
  ];
  return withOriginOf(original, error);
}

/** The error of a call whose deadline has passed in an interceptor. */
export function interceptorTimeout(deadlineMs: number, mayBeApplied: boolean): ConnectError {
  const error = new ConnectError(
    `an interceptor did not finish within ${deadlineMs} ms`,
    Code.DeadlineExceeded,
  );
  const outcome = mayBeApplied ? UNKNOWN : NOT_APPLIED;
  error.details = [encoded(create(ErrorDetailSchema, { reason: "deadlineExceeded", outcome }))];
  return error;
}

export function invalidCall(problem: string): ConnectError {
  return new ConnectError(problem, Code.InvalidArgument);
}

function encoded(detail: ErrorDetail): ConnectError["details"][number] {
  return { type: ErrorDetailSchema.typeName, value: toBinary(ErrorDetailSchema, detail) };
}

/** Returns undefined if the last attempt's own code applies. `Unavailable` means that another call may succeed. */
function codeOf(
  method: DescMethod,
  error: PlacementError,
  last: AttemptFailure | undefined,
): Code | undefined {
  if (error instanceof RetriesExhausted || (last?.reason === "deadlineExceeded" && last.isTransient)) {
    // A stream has its own timer for the deadline of its caller.
    return method.methodKind === "unary" ? Code.DeadlineExceeded : Code.Unavailable;
  }
  if (last?.isPermanentThere === true) return isResponse(last.cause) ? undefined : Code.FailedPrecondition;
  return last?.isTransient === true ? Code.Unavailable : undefined;
}
