// A node that forwards a call must distinguish an error of the leader's handler, which is the response, from a failure of the
// network, which may have the same code. The leader marks the former, and the forwarding node removes the mark.

import { ConnectError } from "@connectrpc/connect";
import { ErrorDetailSchema } from "../../../gen/raftnode/common_pb.js";
import { errorDetail } from "../../../protocol/connect-errors.js";
import { ownMetadata } from "../../../rpc/wire/error-metadata.js";

/** The mark is the first ErrorDetail. Nodes of all versions pass on an unknown reason and never retry it. */
const MARK = { reason: "handlerError" };

/** Returns a copy of the error that the forwarding node passes on to its client. */
export function markAsHandlerError(error: ConnectError): ConnectError {
  if (isMarked(error)) return error;
  return withDetails(error, [{ desc: ErrorDetailSchema, value: MARK }, ...error.details]);
}

/** Returns the error as the handler threw it. */
export function withoutMark(error: ConnectError): ConnectError {
  return isMarked(error) ? withDetails(error, error.details.slice(1)) : error;
}

export function isMarked(error: unknown): boolean {
  return errorDetail(error)?.reason === MARK.reason;
}

function withDetails(error: ConnectError, details: ConnectError["details"]): ConnectError {
  const copy = new ConnectError(error.rawMessage, error.code, ownMetadata(error), undefined, error.cause);
  copy.details = details;
  return copy;
}
