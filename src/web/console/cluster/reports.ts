// The metrics of all nodes of a group.

import { newestLeader } from "../../../admin/find-leader.js";
import type { ClusterResponse, Member, MetricsResponse } from "../../../gen/raftnode/metrics_pb.js";
import { metrics } from "../calls.js";
import { type Polled, usePolled } from "../parts/use-polled.js";

export type ClusterState = Polled<ClusterResponse>;

export function useCluster(isOpen: boolean): ClusterState {
  return usePolled((call) => metrics.cluster({}, call), [], { isOpen });
}

/** Returns the members of the newest membership that any node knows. */
export function membersOf({ nodes }: ClusterResponse): readonly Member[] {
  const known = nodes.flatMap(({ metrics: response }) => (response?.membership ? [response.membership] : []));
  return known.reduce((a, b) => (b.index > a.index ? b : a), known[0] ?? { index: 0n, members: [] }).members;
}

export function leaderOf(response: ClusterResponse): MetricsResponse | undefined {
  return newestLeader(responsesOf(response));
}

export function responsesOf({ nodes }: ClusterResponse): MetricsResponse[] {
  return nodes.flatMap((node) => node.metrics ?? []);
}
