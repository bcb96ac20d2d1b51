// Sends the unary calls of connect-es clients over an exchange. Client interceptors are not supported.

import type { DescMessage, DescMethodUnary, MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError, type UnaryResponse } from "@connectrpc/connect";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../gen/service_pb.js";
import { decodeMessage, encodeMessage } from "../../util/protobuf/codec.js";
import { messageOf } from "../../util/thrown.js";
import { codeOfFailure } from "../transport-errors.js";
import { callErrorOf } from "../wire/call-error.js";
import type { ExchangeClient } from "./exchange-client.js";

export interface ExchangedUnary<I extends DescMessage> {
  readonly input: MessageInitShape<I>;
  readonly headers: Readonly<Record<string, string>>;
  /** Undefined or 0 means no deadline. */
  readonly timeoutMs: number | undefined;
  readonly signal: AbortSignal | undefined;
}

/** It is created on first use, because `Headers` loads all of `fetch`. */
let noHeaders: Headers | undefined;

/** @throws ConnectError `InvalidArgument` for a value that does not fit its field, so that it is not taken for a network failure */
export function encodeInput<I extends DescMessage>(schema: I, input: MessageInitShape<I>): Uint8Array {
  try {
    return encodeMessage(schema, input);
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

/** @throws ConnectError, whose cause is a TransportError unless the peer sent it */
export async function callByExchange<I extends DescMessage, O extends DescMessage>(
  exchange: Pick<ExchangeClient, "call">,
  method: DescMethodUnary<I, O>,
  { input, headers, timeoutMs, signal }: ExchangedUnary<I>,
): Promise<UnaryResponse<I, O>> {
  const body = encodeInput(method.input, input);
  const path = `/${method.parent.typeName}/${method.name}`;
  const deadlineMs = timeoutMs === undefined || timeoutMs <= 0 ? undefined : timeoutMs;
  try {
    const response = await exchange.call({ path, headers, body, deadlineMs, signal });
    noHeaders ??= new Headers();
    return {
      stream: false,
      service: method.parent,
      method,
      header: noHeaders,
      trailer: noHeaders,
      // The bytes are copied, so that a retained field does not keep the other responses of the message in memory.
      message: decodeMessage(method.output, new Uint8Array(response)),
    };
  } catch (error) {
    throw ConnectError.from(error, signal?.aborted === true ? Code.Canceled : codeOfFailure(error));
  }
}
