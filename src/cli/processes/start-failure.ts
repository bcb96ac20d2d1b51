// Turns a node's startup and fatal errors into actionable messages. An unrecognized startup error is a bug, and keeps its stack
// trace.

import { PlacementConfigInvalid } from "../../client/endpoints.js";
import { InvariantViolation } from "../../raft/core/errors.js";
import { remedy, remedyOf } from "../../raft/remedies/remedy.js";
import { DataLossDetected, NodeRemoved } from "../../raft/runtime/errors.js";
import { StorageFault } from "../../raft/storage/storage-fault.js";
import { TlsConfigInvalid } from "../../rpc/dialing/tls.js";
import { ListenError } from "../../rpc/listeners/listen.js";
import { AccessConfigInvalid } from "../../server/services/access/access-tokens.js";
import { CommandError, ExitStatus, usage } from "../exit-status.js";

export function describeStartFailure(error: unknown): unknown {
  if (error instanceof PlacementConfigInvalid) return usage(error.message);
  if (error instanceof TlsConfigInvalid || error instanceof AccessConfigInvalid) {
    // A file may not exist yet, or be in the middle of a rotation. A restart can then help, so this is not a usage error.
    return new CommandError(error.cause === undefined ? ExitStatus.usage : ExitStatus.failed, error.message);
  }
  if (error instanceof ListenError || error instanceof StorageFault) {
    return new CommandError(ExitStatus.failed, error.message, error.code, remedyOf(error));
  }
  if (error instanceof DataLossDetected) return describeFatalFailure(error);
  // One without a remedy may be a bug.
  if (error instanceof InvariantViolation && remedyOf(error) !== undefined) {
    return new CommandError(ExitStatus.failed, error.message, "inconsistent", remedyOf(error));
  }
  if (error instanceof NodeRemoved) {
    return new CommandError(ExitStatus.failed, error.message, "nodeRemoved", remedy("removed", error.id));
  }
  if (isFileError(error)) {
    return new CommandError(
      ExitStatus.failed,
      `the data folder cannot be used: ${error.message}`,
      error.code,
    );
  }
  return error;
}

/** Describes the fatal error of a node that was running. */
export function describeFatalFailure(failure: Error): CommandError {
  const message = `the node has failed permanently: ${failure.message}`;
  return failure instanceof DataLossDetected
    ? new CommandError(ExitStatus.failed, message, "memoryLost", remedy("outdatedFolder", failure.id))
    : new CommandError(ExitStatus.failed, message, "fatal", remedyOf(failure));
}

const FILE_ERRORS = new Set(["EACCES", "EPERM", "ENOTDIR", "EEXIST", "EROFS", "ENOSPC", "EMFILE"]);

function isFileError(error: unknown): error is Error & { readonly code: string } {
  return (
    error instanceof Error && "code" in error && typeof error.code === "string" && FILE_ERRORS.has(error.code)
  );
}
