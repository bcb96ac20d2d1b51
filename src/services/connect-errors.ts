// Every error that the services answer on purpose: its Connect code, and what a caller may conclude. The only file
// that knows both RaftNodeError and ConnectError. docs/errors.md lists the same table for people.

import { fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import type { NodeId } from "../core/types.js";
import { type ErrorDetail, ErrorDetail_Outcome, ErrorDetailSchema } from "../gen/service_pb.js";
import { RaftNodeError, type RaftNodeErrorCode } from "../node/errors.js";
import { messageOf } from "../util/thrown.js";
import { endToEndHeaders } from "./end-to-end-headers.js";

/**
 * Reasons that the services give by themselves.
 * - `compacted`: what was asked about is too long ago.
 * - `watcherTooSlow`: the stream was ended; it may be resumed.
 * - `sessionExpired`: it is unknown whether an earlier attempt of this write was applied; this one was not.
 * - `answerLost`: the write was applied; its answer was too large to be kept, or to be sent.
 * - `txnAnswerLost`: as `answerLost`, of a transaction whose comparisons may not have held.
 * - `leaseNotFound`: it has expired, or was revoked.
 * - `unsupported`: the state machine here answers no queries.
 * - `shuttingDown`: the call came while the services were being closed: nothing was done about it.
 * - `unknownGroup`: the asked process has other groups, or does not have this one yet.
 * - `unauthenticated`: the caller is unknown. `permissionDenied`: the caller is known, and may not do this.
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

export type ServiceReason = (typeof SERVICE_REASONS)[number] | "notMember";

/** `ErrorDetail.reason`. `internal` is whatever was not foreseen. */
export type ErrorReason = RaftNodeErrorCode | ServiceReason | "internal";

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

/** Not to be tried again here: the caller has to be authorized again. */
export class RulesChanged extends ServiceError {
  override readonly name = "RulesChanged";
  /** Nodes of other versions compare it. */
  static readonly sentence = "permissions were changed during the call: call again";
  constructor() {
    super("shuttingDown", RulesChanged.sentence);
  }
}

export interface ErrorRow {
  readonly code: Code;
  /** For a write. A read changes nothing, so its errors say nothing here. */
  readonly outcome: ErrorDetail_Outcome;
  /** Whether the same call may succeed shortly, on the leader, without being changed. */
  readonly passes: boolean;
}

/**
 * Milliseconds that a client should let pass before it tries again; not listed: it may do so at once, or should not at
 * all. Long enough that what stands in the way may be gone: an election takes some hundred, making room some thousand.
 */
export const RETRY_ADVICE: Readonly<Partial<Record<ErrorReason, number>>> = {
  proposalDropped: 50,
  readDropped: 50,
  inboxFull: 100,
  noLeader: 250,
  noSpace: 5_000,
};

/** An election is under way. */
export const NO_LEADER_RETRY_MS = 250;

const { APPLIED, NOT_APPLIED, UNKNOWN, UNSPECIFIED } = ErrorDetail_Outcome;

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

/** What was being done when the error came up. */
export type CallPurpose = "read" | "write";

/** Who leads, as far as the answering node knows. */
export interface LeaderView {
  readonly leaderId: NodeId | undefined;
  readonly leaderAddress: string | undefined;
}

/** What a client gets for anything that was thrown while its call was being served. */
export function toConnectError(
  error: unknown,
  purpose: CallPurpose,
  leader: LeaderView,
  requestId = "",
): ConnectError {
  if (error instanceof ConnectError) return copyOfPeerError(error);
  const reason = reasonOf(error);
  const row = ERROR_TABLE[reason];
  return new ConnectError(sentenceOf(error), row.code, undefined, [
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
  if (reason === "notLeader") return leaderId === undefined ? NO_LEADER_RETRY_MS : 0;
  return RETRY_ADVICE[reason] ?? 0;
}

/** What the runtime has no word for, in its own. */
const CODE_OF_REASON: Readonly<Partial<Record<string, RaftNodeErrorCode>>> = {
  shuttingDown: "nodeStopped",
  unauthenticated: "noLeader",
  permissionDenied: "noLeader",
};

/** For programs that call through their own node: the error as the node itself would have thrown it. */
export function fromConnectError(error: unknown): unknown {
  const detail = errorDetail(error);
  if (detail === undefined || !(error instanceof ConnectError)) return error;
  const { reason, leaderId, outcome } = detail;
  // As it arrives from other nodes. One made here has the whole schema in it, and test runners that print the error run out of memory.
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

/** The detail that one of these services attached; undefined for errors that came about elsewhere. */
export function errorDetail(error: unknown): ErrorDetail | undefined {
  return error instanceof ConnectError ? error.findDetails(ErrorDetailSchema)[0] : undefined;
}

/** Whether the call was certainly not applied and may succeed shortly, here or on the leader. */
export function isRetryable(error: unknown): boolean {
  if (error instanceof RaftNodeError) return ERROR_TABLE[error.code].passes && !isBackpressure(error);
  const detail = errorDetail(error);
  if (detail === undefined || !isKnownReason(detail.reason)) return false;
  // The leader stopped before it had begun: the next one may take the call.
  const isLeft = detail.reason === "nodeStopped" && detail.outcome === NOT_APPLIED;
  return isLeft || ERROR_TABLE[detail.reason].passes;
}

/** Of a write that failed: what its error says by itself counts for more than its reason. */
export function outcomeOf(error: unknown): ErrorDetail_Outcome {
  const detail = errorDetail(error);
  if (detail !== undefined) return detail.outcome;
  if (error instanceof RaftNodeError && !error.mayBeApplied) return NOT_APPLIED;
  return ERROR_TABLE[reasonOf(error)].outcome;
}

export function isKnownReason(reason: string): reason is ErrorReason {
  return Object.hasOwn(ERROR_TABLE, reason);
}

/** The group cannot keep up: the client should hear it rather than have its call tried again and again. */
function isBackpressure(error: RaftNodeError): boolean {
  return error.reason === "uncommittedLimit";
}

/** A received error carries the protocol headers of the response that it came in, which must not be sent on. */
function copyOfPeerError(error: ConnectError): ConnectError {
  const copy = new ConnectError(error.rawMessage, error.code, endToEndHeaders(error.metadata));
  // With its schema, a detail is also readable in JSON responses.
  copy.details = error.details.map((detail) =>
    "type" in detail && detail.type === ErrorDetailSchema.typeName ? decoded(detail) : detail,
  );
  return copy;
}

function decoded(detail: { type: string; value: Uint8Array }): ConnectError["details"][number] {
  try {
    return { desc: ErrorDetailSchema, value: fromBinary(ErrorDetailSchema, detail.value) };
  } catch {
    return detail;
  }
}

/** Of what was thrown in this process. */
export function reasonOf(error: unknown): ErrorReason {
  if (error instanceof RaftNodeError) return error.code;
  return error instanceof ServiceError ? error.reason : "internal";
}

function sentenceOf(error: unknown): string {
  if (reasonOf(error) !== "internal" && error instanceof Error) return error.message;
  return `internal error: ${messageOf(error)}`;
}
