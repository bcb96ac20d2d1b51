// Maps errors to the responses that a peer gets for a rejected request. Clients use another table, in
// `protocol/connect-errors.ts`: peers of every version read these codes as a `FailureClass`, which has no notion of reads, writes
// or their outcome.

import { Code, ConnectError } from "@connectrpc/connect";
import { ErrorDetailSchema } from "../../../gen/raftnode/common_pb.js";
import { BUSY_REASON, TransportError } from "../../../rpc/transport-errors.js";
import { EnvelopeError, type EnvelopeErrorCode } from "../wire/envelope.js";

const CODE_OF_ENVELOPE_ERROR: Readonly<Record<EnvelopeErrorCode, Code>> = {
  malformed: Code.InvalidArgument,
  unknownEnum: Code.InvalidArgument,
  termMissing: Code.InvalidArgument,
  wrongRecipient: Code.InvalidArgument,
  wrongSender: Code.InvalidArgument,
  localType: Code.InvalidArgument,
  tooLarge: Code.ResourceExhausted,
};

/** Converts `error` to the error for the peer. Unknown errors are returned unchanged. */
export function toPeerError(error: unknown): unknown {
  if (error instanceof EnvelopeError) {
    return new ConnectError(
      error.message,
      CODE_OF_ENVELOPE_ERROR[error.code],
      undefined,
      [detailOf(error.code)],
      error,
    );
  }
  if (error instanceof TransportError) {
    const code = error.failure === "busy" ? Code.ResourceExhausted : Code.Aborted;
    return new ConnectError(error.message, code, undefined, [detailOf(error.failure)], error);
  }
  // Storage and runtime errors are recognised by name and code, because this layer imports only types from there.
  if (!(error instanceof Error) || !("code" in error)) return error;
  const details = [detailOf(String(error.code))];
  if (error.name === "StorageFault" && error.code === "noSpace") {
    return new ConnectError(error.message, Code.ResourceExhausted, undefined, details, error);
  }
  if (error.name !== "RaftNodeError") return error;
  switch (error.code) {
    case "inboxFull":
      return new ConnectError("the node's inbox is full: slow down", Code.ResourceExhausted, undefined, [
        detailOf(BUSY_REASON),
      ]);
    case "nodeStopped":
      return new ConnectError("the node is stopping", Code.Unavailable, undefined, details);
    default:
      return new ConnectError(error.message, Code.Internal, undefined, details);
  }
}

function detailOf(reason: string) {
  return { desc: ErrorDetailSchema, value: { reason } };
}
