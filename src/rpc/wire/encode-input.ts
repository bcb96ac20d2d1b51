// Encodes the request of an outgoing call. Browsers load this file, so it does not import the compiled codec, which needs Buffer.

import { create, type DescMessage, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../gen/raftnode/common_pb.js";
import { messageOf } from "../../util/thrown.js";
import { callErrorOf } from "./call-error.js";

/** @throws ConnectError `InvalidArgument` for a value that does not fit its field, so that it is not taken for a network failure */
export function encodeInput<I extends DescMessage>(
  schema: I,
  input: MessageInitShape<I>,
  encode = encodeByReflection<I>,
): Uint8Array {
  try {
    return encode(schema, input);
  } catch (error) {
    const why = messageOf(error);
    const message = `the request cannot be sent: ${why}`;
    const value = { reason: "invalidArgument", outcome: ErrorDetail_Outcome.NOT_APPLIED };
    const details = [{ desc: ErrorDetailSchema, value }];
    const refusal = new ConnectError(message, Code.InvalidArgument, undefined, details, error);
    // The detail is encoded as a node would send it. Its schema would flood logs that print the error.
    refusal.details = callErrorOf(refusal).details;
    throw refusal;
  }
}

function encodeByReflection<I extends DescMessage>(schema: I, input: MessageInitShape<I>): Uint8Array {
  return toBinary(schema, create(schema, input));
}
