// Maps the errors of the services to Connect codes and to the outcome of a write. docs/errors.md has the same table.

import { fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import type { NodeId } from "../core/types.js";
import {
  CommandRejectionSchema,
  type ErrorDetail,
  ErrorDetail_Outcome,
  ErrorDetailSchema,
} from "../gen/service_pb.js";
import { RaftNodeError, type RaftNodeErrorCode } from "../node/errors.js";
import { messageOf } from "../util/thrown.js";
import { endToEndHeaders } from "./end-to-end-headers.js";

/**
 * The reasons that originate in the services rather than in the node.
 * - `compacted`: the requested revision or index is no longer retained.
 * - `watcherTooSlow`: the stream was ended, and can be resumed.
 * - `sessionExpired`: this attempt was not applied, but an earlier one may have been.
 * - `answerLost`: the write was applied, but its response was too large to keep or to send.
 * - `txnAnswerLost`: the same for a transaction, whose comparisons may have failed.
 * - `leaseNotFound`: the lease has expired or was revoked.
 * - `unsupported`: this node or cluster does not support the call.
 * - `shuttingDown`: the call arrived during shutdown, and had no effect.
 * - `unknownGroup`: the process does not have this group, or not yet.
 * - `unauthenticated`: the caller is unknown.
 * - `permissionDenied`: the caller is known, but lacks the permission.
 */
export const SERVICE_REASONS = [
  "compacted",
  "watcherTooSlow",
  "sessionExpired",
  "answerLost",
  "txnAnswerLost",
  "leaseNotFound",
  "unsupported",
  "shuttingDown",
  "unknownGroup",
  "unauthenticated",
  "permissionDenied",
] as const;

/** The reason of a `ServiceError`. docs/errors.md describes each one. */
export type ServiceReason = (typeof SERVICE_REASONS)[number] | "notMember";

/** The values of `ErrorDetail.reason`. `internal` stands for every unexpected error. */
export type ErrorReason = RaftNodeErrorCode | ServiceReason | "internal";

/** An error that originates in a service rather than in the node. `reason` identifies it. */
export class ServiceError extends Error {
  override readonly name: string = "ServiceError";
  constructor(
    readonly reason: ServiceReason,
    message: string,
  ) {
    super(message);
  }
}

export class ShuttingDown extends ServiceError {
  override readonly name = "ShuttingDown";
  constructor() {
    super("shuttingDown", "this node is shutting down: use another one");
  }
}

/** The client must repeat the call, so that it is authorized again. */
export class RulesChanged extends ServiceError {
  override readonly name = "RulesChanged";
  /** Nodes of other versions compare this text. */
  static readonly sentence = "permissions were changed during the call: retry the call";
  constructor() {
    super("shuttingDown", RulesChanged.sentence);
  }
}

/** An entry of `ERROR_TABLE`, which describes how one error reason is reported to clients. */
export interface ErrorRow {
  readonly code: Code;
  /** The outcome of a write. Errors of reads have none. */
  readonly outcome: ErrorDetail_Outcome;
  /** Whether the error is transient: the same call may soon succeed on the leader. */
  readonly passes: boolean;
}

/**
 * The milliseconds that a client should wait before it retries, by reason. For other reasons it may retry at once, or should not
 * retry. An election takes a few hundred milliseconds, and freeing disk space a few seconds.
 */
export const RETRY_ADVICE: Readonly<Partial<Record<ErrorReason, number>>> = {
  proposalDropped: 50,
  readDropped: 50,
  inboxFull: 100,
  noLeader: 250,
  noSpace: 5_000,
};

const { APPLIED, NOT_APPLIED, UNKNOWN, UNSPECIFIED } = ErrorDetail_Outcome;

/** Maps each error reason to its Connect code, the outcome of a write, and whether the error is transient. */
export const ERROR_TABLE: Readonly<Record<ErrorReason, ErrorRow>> = {
  notLeader: { code: Code.FailedPrecondition, outcome: NOT_APPLIED, passes: true },
  proposalDropped: { code: Code.Unavailable, outcome: NOT_APPLIED, passes: true },
  outcomeUnknown: { code: Code.Aborted, outcome: UNKNOWN, passes: false },
  deadlineExceeded: { code: Code.DeadlineExceeded, outcome: UNKNOWN, passes: false },
  aborted: { code: Code.Canceled, outcome: UNKNOWN, passes: false },
  nodeStopped: { code: Code.Unavailable, outcome: UNKNOWN, passes: false },
  inboxFull: { code: Code.ResourceExhausted, outcome: NOT_APPLIED, passes: false },
  noSpace: { code: Code.ResourceExhausted, outcome: NOT_APPLIED, passes: false },
  tooLarge: { code: Code.ResourceExhausted, outcome: NOT_APPLIED, passes: false },
  invalidArgument: { code: Code.InvalidArgument, outcome: NOT_APPLIED, passes: false },
  membershipRefused: { code: Code.FailedPrecondition, outcome: NOT_APPLIED, passes: false },
  noLeader: { code: Code.Unavailable, outcome: NOT_APPLIED, passes: true },
  readDropped: { code: Code.Unavailable, outcome: NOT_APPLIED, passes: true },
  compacted: { code: Code.OutOfRange, outcome: NOT_APPLIED, passes: false },
  watcherTooSlow: { code: Code.Aborted, outcome: NOT_APPLIED, passes: false },
  sessionExpired: { code: Code.FailedPrecondition, outcome: UNKNOWN, passes: false },
  answerLost: { code: Code.FailedPrecondition, outcome: APPLIED, passes: false },
  txnAnswerLost: { code: Code.FailedPrecondition, outcome: UNKNOWN, passes: false },
  leaseNotFound: { code: Code.NotFound, outcome: NOT_APPLIED, passes: false },
  unsupported: { code: Code.Unimplemented, outcome: NOT_APPLIED, passes: false },
  shuttingDown: { code: Code.Unavailable, outcome: NOT_APPLIED, passes: true },
  notMember: { code: Code.FailedPrecondition, outcome: NOT_APPLIED, passes: false },
  unknownGroup: { code: Code.NotFound, outcome: NOT_APPLIED, passes: true },
  unauthenticated: { code: Code.Unauthenticated, outcome: NOT_APPLIED, passes: false },
  permissionDenied: { code: Code.PermissionDenied, outcome: NOT_APPLIED, passes: false },
  internal: { code: Code.Internal, outcome: UNKNOWN, passes: false },
};

/** The kind of call that failed. */
export type CallPurpose = "read" | "write";

/** The leader, as far as this node knows. */
export interface LeaderView {
  readonly leaderId: NodeId | undefined;
  readonly leaderAddress: string | undefined;
}

export const NO_LEADER: LeaderView = { leaderId: undefined, leaderAddress: undefined };

/** Converts anything that was thrown during a call to the error that its client receives. */
export function toConnectError(
  error: unknown,
  purpose: CallPurpose,
  leader: LeaderView,
  requestId = "",
): ConnectError {
  if (error instanceof ConnectError) return copyOfPeerError(error);
  const reason = reasonOf(error);
  const row = ERROR_TABLE[reason];
  return new ConnectError(clientMessageOf(error), row.code, undefined, [
    {
      desc: ErrorDetailSchema,
      value: {
        reason,
        leaderId: leader.leaderId ?? 0n,
        leaderAddress: leader.leaderAddress ?? "",
        outcome: purpose === "write" ? outcomeOf(error) : UNSPECIFIED,
        retryAfterMs: retryAfterMs(reason, leader),
        requestId,
      },
    },
  ]);
}

function retryAfterMs(reason: ErrorReason, { leaderId }: LeaderView): number {
  const isElection = reason === "notLeader" && leaderId === undefined;
  return RETRY_ADVICE[isElection ? "noLeader" : reason] ?? 0;
}

/** The closest RaftNodeError codes for reasons that only the services have. */
const CODE_OF_REASON: Readonly<Partial<Record<string, RaftNodeErrorCode>>> = {
  shuttingDown: "nodeStopped",
  unauthenticated: "noLeader",
  permissionDenied: "noLeader",
};

/** Converts an error back to a RaftNodeError, for programs that call their own node. */
export function fromConnectError(error: unknown): unknown {
  const detail = errorDetail(error);
  if (detail === undefined || !(error instanceof ConnectError)) return error;
  const { reason, leaderId, outcome } = detail;
  // A local detail references its whole schema, and test runners run out of memory when they print it.
  error.details = [{ type: ErrorDetailSchema.typeName, value: toBinary(ErrorDetailSchema, detail) }];
  return new RaftNodeError(CODE_OF_REASON[reason] ?? codeOf(reason), error.rawMessage, {
    cause: error,
    leaderHint: leaderId === 0n ? undefined : leaderId,
    mayBeApplied: outcome === UNKNOWN || outcome === APPLIED,
  });
}

function codeOf(reason: string): RaftNodeErrorCode {
  return isRuntimeReason(reason) ? reason : "outcomeUnknown";
}

function isRuntimeReason(reason: string): reason is RaftNodeErrorCode {
  return isKnownReason(reason) && reason !== "internal" && !SERVICE_REASONS.some((own) => own === reason);
}

/** Returns the detail that these services attach, or undefined for an error of another origin. */
export function errorDetail(error: unknown): ErrorDetail | undefined {
  return error instanceof ConnectError ? error.findDetails(ErrorDetailSchema)[0] : undefined;
}

/** Whether the call was certainly not applied and may succeed shortly, here or on the leader. */
export function isRetryable(error: unknown): boolean {
  if (error instanceof RaftNodeError) return ERROR_TABLE[error.code].passes && !isBackpressure(error);
  const detail = errorDetail(error);
  if (detail === undefined || !isKnownReason(detail.reason)) return false;
  // The leader stopped before it started the call, so the next leader can take it.
  const isNotStarted = detail.reason === "nodeStopped" && detail.outcome === NOT_APPLIED;
  return isNotStarted || ERROR_TABLE[detail.reason].passes;
}

/** Returns the outcome of a failed write. An outcome stated by the error itself takes precedence over its reason. */
export function outcomeOf(error: unknown): ErrorDetail_Outcome {
  const detail = errorDetail(error);
  if (detail !== undefined) return detail.outcome;
  if (error instanceof RaftNodeError && !error.mayBeApplied) return NOT_APPLIED;
  return ERROR_TABLE[reasonOf(error)].outcome;
}

export function isKnownReason(reason: string): reason is ErrorReason {
  return Object.hasOwn(ERROR_TABLE, reason);
}

/** The group cannot keep up, so the client should slow down instead of having its call retried. */
function isBackpressure(error: RaftNodeError): boolean {
  return error.reason === "uncommittedLimit";
}

/** A received error carries the protocol headers of the response that it came in, which must not be sent on. */
function copyOfPeerError(error: ConnectError): ConnectError {
  const copy = new ConnectError(error.rawMessage, error.code, endToEndHeaders(error.metadata));
  // With its schema, a detail is also readable in JSON responses.
  copy.details = error.details.map((detail) => ("type" in detail ? decoded(detail) : detail));
  return copy;
}

function decoded(detail: { type: string; value: Uint8Array }): ConnectError["details"][number] {
  const desc = [ErrorDetailSchema, CommandRejectionSchema].find(({ typeName }) => typeName === detail.type);
  try {
    return desc === undefined ? detail : { desc, value: fromBinary(desc, detail.value) };
  } catch {
    return detail;
  }
}

/** Returns the reason of an error that was thrown in this process. */
export function reasonOf(error: unknown): ErrorReason {
  if (error instanceof RaftNodeError) return error.code;
  return error instanceof ServiceError ? error.reason : "internal";
}

function clientMessageOf(error: unknown): string {
  if (reasonOf(error) !== "internal" && error instanceof Error) return error.message;
  return `internal error: ${messageOf(error)}`;
}
