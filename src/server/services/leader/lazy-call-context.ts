// The built-in server's call contexts can be queried without creating a signal or a Headers object, which are a large part of the
// cost of a small call.

import type { LazyCallContext } from "../../../rpc/calls/call-context.js";

/** Returns undefined for a plain context of connect-es. */
export function lazyContextOf(context: object): LazyCallContext | undefined {
  return isLazyContext(context) ? context : undefined;
}

function isLazyContext(context: object): context is LazyCallContext {
  return "ending" in context && "hasRequestHeader" in context;
}
