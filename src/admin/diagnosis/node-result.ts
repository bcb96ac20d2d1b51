// The result of querying a node for its metrics.

import { type ClusterResponse, type MetricsResponse, Role } from "../../gen/raftnode/metrics_pb.js";
import { maxOf } from "../../raft/core/types.js";

export interface NodeResponse {
  readonly endpoint: string;
  readonly metrics: MetricsResponse;
  /** How far the node's clock is ahead of this host's. Accurate to half the round-trip time. */
  readonly clockAheadMs: number;
}

export interface NodeFailure {
  readonly endpoint: string;
  readonly why: string;
  /** A machine-readable reason. */
  readonly reason?: string;
}

export type NodeResult = NodeResponse | NodeFailure;

/** Converts what one node has collected from its peers to the results that querying each address would give. */
export function nodeResultsOf({ nodes }: ClusterResponse): NodeResult[] {
  return nodes.flatMap(({ address: endpoint, metrics, occupant, problem, ...report }): NodeResult[] => {
    const clockAheadMs = Number(report.clockAheadMs);
    if (occupant === undefined)
      return [metrics === undefined ? { endpoint, why: problem } : { endpoint, metrics, clockAheadMs }];
    // Only the reporting node has both, if it runs at another address than its membership names.
    const own = metrics?.addressList
      ? [{ endpoint: metrics.addressList.advertise, metrics, clockAheadMs }]
      : [];
    return [...own, { endpoint, metrics: occupant, clockAheadMs }];
  });
}

export function hasResponded(asked: NodeResult): asked is NodeResponse {
  return "metrics" in asked;
}

export function hasFailed(asked: NodeResult): asked is NodeFailure {
  return !hasResponded(asked);
}

/** Returns the leaders of the newest term; there must never be two. An isolated former leader may not know that it was deposed. */
export function leadersAmong(responses: readonly NodeResponse[]): readonly NodeResponse[] {
  const newest = newestTerm(responses);
  return responses.filter(({ metrics }) => metrics.role === Role.LEADER && metrics.term === newest);
}

export function newestTerm(responses: readonly NodeResponse[]): bigint {
  return responses.reduce((newest, { metrics }) => maxOf(newest, metrics.term), 0n);
}
