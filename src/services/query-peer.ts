// Queries other nodes on behalf of a client. The failure of a node is part of the result.

import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import { clientHeadersOf, type ForwardOptions } from "./leader/forwarding.js";

/** A healthy node of the cluster responds within this time. */
const MAX_WAIT_MS = 2_000;
/** The share of the caller's deadline that a query may use, so that the other nodes' results still arrive in time. */
const SHARE = 0.8;

export type QueryOptions = Partial<ForwardOptions> & { readonly timeoutMs: number };

/**
 * Passes the caller's credentials on, so that the other nodes authorize it.
 * @param deadlineMs the caller's remaining time
 */
export function queryOptions(
  context: HandlerContext,
  deadlineMs = MAX_WAIT_MS,
  signal: AbortSignal | undefined = undefined,
): QueryOptions {
  const timeoutMs = Math.max(1, Math.floor(Math.min(MAX_WAIT_MS, deadlineMs * SHARE)));
  return { timeoutMs, headers: clientHeadersOf(context), ...(signal && { signal }) };
}

/** Never throws. */
export async function queryPeer<T>(
  address: string,
  { timeoutMs }: QueryOptions,
  ask: () => Promise<T>,
): Promise<{ readonly response: T } | { readonly problem: string }> {
  try {
    return { response: await ask() };
  } catch (error) {
    const { code, rawMessage } = ConnectError.from(error);
    const why = code === Code.DeadlineExceeded ? `no response within ${timeoutMs} ms` : rawMessage;
    return { problem: why.includes(address) ? why : `${address}: ${why}` };
  }
}

/** Returns how far a node's clock is ahead. The error is at most half the round trip. */
export function clockAheadMs(nowMs: bigint, queriedAtMs: number): bigint {
  return BigInt(Math.round(Number(nowMs) - (queriedAtMs + Date.now()) / 2));
}
