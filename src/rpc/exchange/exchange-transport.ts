// Sends the unary calls of connect-es clients over an exchange. Client interceptors are not supported.

import type { DescMessage, DescMethodUnary, MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError, type UnaryResponse } from "@connectrpc/connect";
import { decodeMessage, encodeMessage } from "../../util/protobuf/codec.js";
import { codeOfFailure } from "../transport-errors.js";
import { encodeInput } from "../wire/encode-input.js";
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

/** @throws ConnectError, whose cause is a TransportError unless the peer sent it */
export function callByExchange<I extends DescMessage, O extends DescMessage>(
  exchange: Pick<ExchangeClient, "call">,
  method: DescMethodUnary<I, O>,
  { input, headers, timeoutMs, signal }: ExchangedUnary<I>,
): Promise<UnaryResponse<I, O>> {
  let body: Uint8Array;
  try {
    body = encodeInput(method.input, input, encodeMessage);
  } catch (error) {
    return Promise.reject(error);
  }
  const path = `/${method.parent.typeName}/${method.name}`;
  const deadlineMs = timeoutMs === undefined || timeoutMs <= 0 ? undefined : timeoutMs;
  const fail = (error: unknown): never => {
    throw ConnectError.from(error, signal?.aborted === true ? Code.Canceled : codeOfFailure(error));
  };
  return exchange.call({ path, headers, body, deadlineMs, signal }).then((response) => {
    noHeaders ??= new Headers();
    try {
      // The bytes are copied, so that a retained field does not keep the other responses of the message in memory.
      const message = decodeMessage(method.output, new Uint8Array(response));
      return {
        stream: false,
        service: method.parent,
        method,
        header: noHeaders,
        trailer: noHeaders,
        message,
      };
    } catch (error) {
      return fail(error);
    }
  }, fail);
}
