// Connects a call to an application's Connect service with the typed command that it runs.

import type { HandlerContext } from "@connectrpc/connect";
import type { CommandOptions } from "../machine/replica/command-sender.js";

/**
 * Returns the options for a command that runs on behalf of a Connect call: the call's deadline, its cancellation, and its
 * `idempotency-key` header. A key identifies one command, so use the result for only one.
 */
export function commandOptions(
  context: Pick<HandlerContext, "signal" | "timeoutMs" | "requestHeader">,
): CommandOptions {
  const remainingMs = context.timeoutMs();
  return {
    signal: context.signal,
    deadlineMs: remainingMs === undefined ? undefined : Math.max(1, remainingMs),
    idempotencyKey: context.requestHeader.get("idempotency-key") ?? undefined,
  };
}
