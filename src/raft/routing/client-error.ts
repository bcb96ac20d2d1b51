// Describes an error of this process to a client: its Connect code, and a detail with the reason, the outcome and the leader.

import type { DescMethod } from "@bufbuild/protobuf";
import { MethodOptions_IdempotencyLevel } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError } from "@connectrpc/connect";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../gen/raftnode/common_pb.js";
import { messageOf } from "../../util/thrown.js";
import type { NodeId } from "../core/types.js";
import { factsOf } from "../runtime/error-facts.js";
import { RaftNodeError } from "../runtime/errors.js";
import type { NodeInternals } from "../runtime/node-internals.js";
import { type ErrorReason, REASONS } from "../runtime/outcomes.js";
import { ServiceError } from "./errors.js";

const { APPLIED, NOT_APPLIED, UNKNOWN, UNSPECIFIED } = ErrorDetail_Outcome;
export const OUTCOMES = { notApplied: NOT_APPLIED, unknown: UNKNOWN, applied: APPLIED } as const;

/** The kind of call that failed. */
export type CallPurpose = "read" | "write";

/** The leader, as far as this node knows. */
export interface LeaderView {
  readonly leaderId: NodeId | undefined;
  readonly leaderAddress: string | undefined;
  /** @internal The warning is a likely reason why there is no leader. */
  readonly internals?: Pick<NodeInternals, "copyWarning">;
}

const LACKS_LEADER: ReadonlySet<ErrorReason> = new Set(["noLeader", "notLeader", "deadlineExceeded"]);

export function purposeOf({ idempotency }: DescMethod): CallPurpose {
  return idempotency === MethodOptions_IdempotencyLevel.NO_SIDE_EFFECTS ? "read" : "write";
}

export function clientError(
  error: unknown,
  purpose: CallPurpose,
  leader: LeaderView,
  requestId = "",
): ConnectError {
  const reason = reasonOf(error);
  const { outcome } = error instanceof RaftNodeError ? error : REASONS[reason];
  const cause =
    LACKS_LEADER.has(reason) && leader.leaderId === undefined ? leader.internals?.copyWarning : undefined;
  const message = cause === undefined ? clientMessageOf(error) : `${clientMessageOf(error)}; ${cause}`;
  // A stock client sees only the code, and takes `InvalidArgument` for a write that was not applied.
  const code =
    factsOf(error)?.condition === "resultNotKept" ? Code.AlreadyExists : Code[REASONS[reason].code];
  return new ConnectError(message, code, undefined, [
    {
      desc: ErrorDetailSchema,
      value: {
        reason,
        leaderId: leader.leaderId ?? 0n,
        leaderAddress: leader.leaderAddress ?? "",
        outcome: purpose === "write" ? OUTCOMES[outcome] : UNSPECIFIED,
        retryAfterMs: retryAfterMs(reason, leader),
        requestId,
        ...factsOf(error),
      },
    },
  ]);
}

function retryAfterMs(reason: ErrorReason, { leaderId }: LeaderView): number {
  const isElection = reason === "notLeader" && leaderId === undefined;
  return REASONS[isElection ? "noLeader" : reason].retryAfterMs ?? 0;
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
