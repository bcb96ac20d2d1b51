// Encodes the error of a single call, which is sent inside an otherwise successful response.

import { create, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { type CallError, CallErrorSchema } from "../../gen/service_pb.js";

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
