// Queries other nodes. The failure of a node is part of the result.

import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import { type MetricsResponse, RaftMetricsService } from "../../gen/raftnode/metrics_pb.js";
import type { NodeId } from "../../raft/core/types.js";
import type { PeerDialer } from "../../rpc/dialing/peer-dialer.js";
import { callUnary } from "../../rpc/dialing/unary.js";
import { clientHeadersOf, type ForwardOptions } from "./leader/forwarding.js";

/** A healthy node of the cluster responds within this time. */
const MAX_WAIT_MS = 2_000;
/** The share of the caller's deadline that a query may use, so that the other nodes' results still arrive in time. */
const MAX_DEADLINE_SHARE = 0.8;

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
  const timeoutMs = Math.max(1, Math.floor(Math.min(MAX_WAIT_MS, deadlineMs * MAX_DEADLINE_SHARE)));
  return { timeoutMs, headers: clientHeadersOf(context), ...(signal && { signal }) };
}

/** Returns a member's metrics, or undefined if it does not respond or another node has its address. */
export async function memberMetrics(
  dialer: PeerDialer,
  id: NodeId,
  address: string,
  timeoutMs: number,
): Promise<MetricsResponse | undefined> {
  try {
    const metrics = await callUnary(
      dialer.dial(address),
      RaftMetricsService.method.metrics,
      {},
      { timeoutMs },
    );
    return metrics.id === id ? metrics : undefined;
  } catch {
    return undefined;
  }
}

/** Never throws. */
export async function queryPeer<T>(
  address: string,
  { timeoutMs }: QueryOptions,
  query: () => Promise<T>,
): Promise<{ readonly response: T } | { readonly problem: string }> {
  try {
    return { response: await query() };
  } catch (error) {
    const { code, rawMessage } = ConnectError.from(error);
    const problem = code === Code.DeadlineExceeded ? `no response within ${timeoutMs} ms` : rawMessage;
    return { problem: problem.includes(address) ? problem : `${address}: ${problem}` };
  }
}

/** Returns how far a node's clock is ahead. The error is at most half the round trip. */
export function clockAheadMs(nowMs: bigint, queriedAtMs: number): bigint {
  return BigInt(Math.round(Number(nowMs) - (queriedAtMs + Date.now()) / 2));
}
