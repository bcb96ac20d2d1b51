// Tells apart errors that share a code and have no ErrorDetail. They cannot get one, because released clients and forwarding nodes
// retry them only without it.

import { Code, ConnectError } from "@connectrpc/connect";
import { FailureDetail_Kind, FailureDetailSchema } from "../gen/raftnode/common_pb.js";

/** The messages of connect-es, which sends no detail. */
const TEXTS: readonly (readonly [RegExp, FailureDetail_Kind])[] = [
  [/is larger than configured writeMaxBytes/, FailureDetail_Kind.RESPONSE_TOO_LARGE],
  [/is larger than configured/, FailureDetail_Kind.REQUEST_TOO_LARGE],
];

/** Uses the wording of connect-es. @param bytes the size of the message, if it is known */
export function describeExcess(
  limit: "readMaxBytes" | "writeMaxBytes",
  maxBytes: number,
  bytes?: number,
): string {
  const size = bytes === undefined ? "message size" : `message size ${bytes}`;
  return `${size} is larger than configured ${limit} ${maxBytes}`;
}

export function errorOfKind(kind: FailureDetail_Kind, message: string): ConnectError {
  const code = kind === FailureDetail_Kind.NOT_EXPOSED ? Code.Unimplemented : Code.ResourceExhausted;
  return new ConnectError(message, code, undefined, [{ desc: FailureDetailSchema, value: { kind } }]);
}

export function failureKind(error: ConnectError): FailureDetail_Kind | undefined {
  const [detail] = error.findDetails(FailureDetailSchema);
  return detail?.kind ?? TEXTS.find(([text]) => text.test(error.rawMessage))?.[1];
}
