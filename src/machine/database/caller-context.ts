// Lets the schema and the handler of a request run in the async context of its caller, if that is on the leader.

import { type AsyncContext, currentContext } from "../../util/async-context.js";

/** A `WeakMap` with a backlog of requests would slow down every garbage collection. */
const CALLER = Symbol("caller");

type Request = Uint8Array & { [CALLER]?: AsyncContext };

export function setCaller(request: Request): void {
  request[CALLER] = currentContext();
}

export function callerOf(request: Request): AsyncContext | undefined {
  return request[CALLER];
}
