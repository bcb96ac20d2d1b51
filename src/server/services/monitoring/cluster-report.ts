// Collects the metrics of all members in parallel. It needs no leader, because operators use it most when there is none.

import { create } from "@bufbuild/protobuf";
import { createClient, type HandlerContext } from "@connectrpc/connect";
import {
  type ClusterResponse,
  ClusterResponseSchema,
  type MetricsResponse,
  type NodeReport,
  NodeReportSchema,
  RaftMetricsService,
} from "../../../gen/service_pb.js";
import { memberIds } from "../../../raft/runtime/membership/membership.js";
import type { CallOptions } from "../../../raft/runtime/requests/calls.js";
import type { NodeStatus } from "../../../raft/runtime/status.js";
import type { PeerDialer } from "../../../rpc/dialing/peer-dialer.js";
import { clockAheadMs, type QueryOptions, queryOptions, queryPeer } from "../query-peer.js";

export interface ClusterReportOptions {
  readonly status: NodeStatus;
  /** The metrics of this node. */
  readonly metrics: MetricsResponse;
  readonly dialer: PeerDialer;
  readonly context: HandlerContext;
}

/** The failure of another node is reported in the response, not thrown. */
export async function clusterReport(
  { status, metrics, dialer, context }: ClusterReportOptions,
  { signal, deadlineMs }: CallOptions,
): Promise<ClusterResponse> {
  const { id: self, membership } = status;
  const options = queryOptions(context, deadlineMs, signal);
  const ids = [...new Set([...memberIds(membership), self])].sort((a, b) => (a < b ? -1 : 1));
  const nodes = ids.map((id): Promise<NodeReport> | NodeReport => {
    const address = membership.addresses.get(id);
    if (id !== self) return nodeReport(id, address ?? "", dialer, options);
    return create(NodeReportSchema, {
      id,
      address: address ?? metrics.addressList?.advertise ?? "",
      metrics,
    });
  });
  return create(ClusterResponseSchema, { id: self, nodes: await Promise.all(nodes) });
}

async function nodeReport(
  id: bigint,
  address: string,
  dialer: PeerDialer,
  options: QueryOptions,
): Promise<NodeReport> {
  const queriedAtMs = Date.now();
  const result = await queryPeer(address, options, () =>
    createClient(RaftMetricsService, dialer.dial(address)).metrics({ withLoad: true }, options),
  );
  if ("problem" in result) return create(NodeReportSchema, { id, address, ...result });
  const { response: metrics } = result;
  if (metrics.id !== id) {
    const wait = metrics.waitingFor === undefined ? "" : `, and reports: ${metrics.waitingFor}`;
    const problem = `node ${metrics.id} responds at ${address}${wait}`;
    return create(NodeReportSchema, { id, address, problem });
  }
  const ahead = clockAheadMs(metrics.nowMs, queriedAtMs);
  return create(NodeReportSchema, { id, address, metrics, clockAheadMs: ahead });
}
