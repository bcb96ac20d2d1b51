// What a request brings along if its caller is on the leader: the async context for its schema and handler, and its decoded input.

import { type AsyncContext, currentContext } from "../../util/async-context.js";
import type { DecodedInput } from "../sending/decoded-input.js";

/** A `WeakMap` with a backlog of requests would slow down every garbage collection. */
const CALLER = Symbol("caller");
const INPUT = Symbol("input");

type Request = Uint8Array & { [CALLER]?: AsyncContext; [INPUT]?: DecodedInput };

export function setCaller(request: Request, decoded: DecodedInput | undefined): void {
  request[CALLER] = currentContext();
  if (decoded !== undefined) request[INPUT] = decoded;
}

export function callerOf(request: Request): AsyncContext | undefined {
  return request[CALLER];
}

export function decodedInputOf(request: Request): DecodedInput | undefined {
  return request[INPUT];
}
