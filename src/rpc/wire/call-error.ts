// Encodes the error of a single call or group, which is sent inside an otherwise successful response.

import { create, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import type { GroupId } from "../../core/types.js";
import {
  type CallError,
  CallErrorSchema,
  ErrorDetail_Outcome,
  ErrorDetailSchema,
} from "../../gen/service_pb.js";

export function callErrorOf({ code, rawMessage: message, details }: ConnectError): CallError {
  return create(CallErrorSchema, {
    code,
    message,
    details: details.map((detail) =>
      "desc" in detail
        ? { type: detail.desc.typeName, value: toBinary(detail.desc, create(detail.desc, detail.value)) }
        : detail,
    ),
  });
}

export function connectErrorOf({ code, message, details }: CallError): ConnectError {
  const error = new ConnectError(message, code in Code ? code : Code.Unknown);
  error.details = details.map(({ type, value }) => ({ type, value }));
  return error;
}

const UNKNOWN_GROUP_REASON = "unknownGroup";

/** Returns the error for a group that this process has not opened. */
export function unknownGroup(id: GroupId): ConnectError {
  const value = { reason: UNKNOWN_GROUP_REASON, outcome: ErrorDetail_Outcome.NOT_APPLIED };
  return new ConnectError(`group ${id} is not open here`, Code.NotFound, undefined, [
    { desc: ErrorDetailSchema, value },
  ]);
}

export function isUnknownGroup(error: unknown): boolean {
  if (!(error instanceof ConnectError) || error.code !== Code.NotFound) return false;
  return error.findDetails(ErrorDetailSchema).some(({ reason }) => reason === UNKNOWN_GROUP_REASON);
}
