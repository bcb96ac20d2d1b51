// The deadline that a remote call gives to the replica.

import type { HandlerContext } from "@connectrpc/connect";

/** The replica gives up this much earlier than the caller, who then learns the reason and the outcome. */
const MAX_MARGIN_MS = 100;

export function deadlineOf(context: HandlerContext): number | undefined {
  const timeoutMs = context.timeoutMs();
  if (timeoutMs === undefined) return undefined;
  return Math.max(1, timeoutMs - Math.min(MAX_MARGIN_MS, timeoutMs / 10));
}
