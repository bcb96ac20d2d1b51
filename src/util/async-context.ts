// Chooses the stores of `AsyncLocalStorage` that the user's code sees. A node does the work of many callers in one turn, so by
// default that code would see the stores of whichever caller has woken the node.

import { AsyncResource } from "node:async_hooks";

export type AsyncContext = Pick<AsyncResource, "runInAsyncScope">;

export function currentContext(): AsyncContext {
  return new AsyncResource("raft-node");
}

// A program may import this module during a request. Node.js has no API for leaving all stores, so they are removed here.
const EMPTY = currentContext();
for (const key of Object.getOwnPropertySymbols(EMPTY)) {
  if (key.description === "kResourceStore" || key.description === "context_frame")
    Reflect.deleteProperty(EMPTY, key);
}

/** Returns a context without stores. Each is new, because `enterWith` changes the context in which it is called. */
export function emptyContext(): AsyncContext {
  return EMPTY.runInAsyncScope(currentContext);
}
