// Turns the errors of DatabaseService into those that a replica throws.

import { ConnectError } from "@connectrpc/connect";
import { type FailureRow, rowOf } from "../../client/failure-table.js";
import { type DatabaseErrorDetail, DatabaseErrorDetailSchema } from "../../gen/raftnode/database_pb.js";
import { ChangesCompacted, CommandFailed, HANDLER_FAILED } from "../../protocol/command-errors.js";
import { errorDetail, statedOutcome } from "../../protocol/connect-errors.js";
import type { LogIndex } from "../../raft/core/types.js";
import { codeOf } from "../../raft/routing/errors.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { RaftNodeErrorCode } from "../../raft/runtime/outcomes.js";
import { withOriginOf } from "../../rpc/wire/error-metadata.js";
import { parseJson } from "../../util/json.js";

export interface FailedCall {
  /** The name of the command, or undefined for a call that only reads. */
  readonly command?: string | undefined;
  readonly signal?: AbortSignal | undefined;
  readonly isClosed: boolean;
}

const NOT_EXPOSED = "no node serves this call: check its names, and list them in their option expose";

/** Whether the session of a command has expired, and no attempt can have been applied. */
export function mayRenumber(error: unknown): boolean {
  const detail = errorDetail(error);
  return detail?.reason === "sessionExpired" && statedOutcome(detail) === "notApplied";
}

export function callerError(thrown: unknown, { command, signal, isClosed }: FailedCall): Error {
  const error = ConnectError.from(thrown);
  const detail = errorDetail(error);
  const row = rowOf(error);
  const { reason, isRemoteOnly = false } = row;
  if (reason === HANDLER_FAILED && command !== undefined)
    return new CommandFailed(
      command,
      databaseDetail(error)?.exceededLimit || "the log of the leader has the reason",
    );
  const stated = (detail && statedOutcome(detail)) ?? (isRemoteOnly ? "notApplied" : "unknown");
  const outcome = command === undefined ? "notApplied" : stated;
  if (signal?.aborted === true)
    return new RaftNodeError("aborted", "the call was cancelled", { cause: signal.reason, outcome });
  if (isClosed) return new RaftNodeError("nodeStopped", "the client was closed", { cause: error, outcome });
  const message = reason === "unimplemented" ? `${NOT_EXPOSED} (${error.rawMessage})` : error.rawMessage;
  // `expose.authorize` may refuse with a code of its own.
  const code = reason === "permissionDenied" ? error.code : row.code;
  if (isRemoteOnly && outcome === "notApplied")
    return Object.assign(withOriginOf(error, new ConnectError(message, code, error.metadata)), {
      details: error.details,
    });
  const issuesJson = databaseDetail(error)?.issuesJson;
  return new RaftNodeError(replicaCode(row, outcome === "notApplied"), message, {
    cause: issuesJson ? parseJson(issuesJson) : error,
    leaderHint: (reason === "notLeader" && detail?.leaderId) || undefined,
    outcome,
  });
}

/** @param after the position from which the feed could not continue */
export function feedError(error: unknown, after: LogIndex, isClosed: boolean): Error {
  if (!(error instanceof ConnectError) || errorDetail(error)?.reason !== "compacted")
    return callerError(error, { isClosed });
  const compactedIndex = databaseDetail(error)?.compactedIndex ?? after;
  return Object.assign(new ChangesCompacted(after, compactedIndex), { message: error.rawMessage });
}

/** Changes `notApplied` to `unknown`, except for invalid input: an earlier call with the same idempotency key may have been applied. */
export function withKeyInDoubt(error: unknown): unknown {
  if (!(error instanceof RaftNodeError) || error.outcome !== "notApplied" || error.code === "invalidArgument")
    return error;
  const { code, message, cause, leaderHint } = error;
  return new RaftNodeError(code, message, { cause, leaderHint, outcome: "unknown", mayBeApplied: false });
}

/** Returns the code that a replica would throw. It has none for an unreachable cluster, which therefore becomes `noLeader`. */
function replicaCode({ reason, isRemoteOnly }: FailureRow, isHarmless: boolean): RaftNodeErrorCode {
  if (isRemoteOnly === true) return "outcomeUnknown";
  const code = codeOf(reason);
  if (isHarmless) return code === "outcomeUnknown" ? "noLeader" : code;
  return code === "noLeader" ? "outcomeUnknown" : code;
}

/** After several attempts, the transport wraps the node's error in one of its own, so the causes are searched too. */
function databaseDetail(error: unknown): DatabaseErrorDetail | undefined {
  if (!(error instanceof ConnectError)) return undefined;
  return error.findDetails(DatabaseErrorDetailSchema)[0] ?? databaseDetail(error.cause);
}
