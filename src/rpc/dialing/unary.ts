// Makes one unary call, like connect-es's `createClient` but without building a client for all methods.

import type { DescMessage, DescMethodUnary, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import type { CallOptions, Transport } from "@connectrpc/connect";

type UnaryOptions = { readonly [Name in "signal" | "timeoutMs" | "headers"]?: CallOptions[Name] | undefined };

/** @throws ConnectError */
export function callUnary<I extends DescMessage, O extends DescMessage>(
  transport: Transport,
  method: DescMethodUnary<I, O>,
  request: MessageInitShape<I>,
  { signal, timeoutMs, headers }: UnaryOptions,
): Promise<MessageShape<O>> {
  return transport.unary(method, signal, timeoutMs, headers, request).then(({ message }) => message);
}
