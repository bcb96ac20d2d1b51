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
} from "../../../gen/raftnode/metrics_pb.js";
import type { CallOptions } from "../../../raft/runtime/calls/calls.js";
import { memberIds } from "../../../raft/runtime/membership/membership.js";
import type { NodeStatus } from "../../../raft/runtime/status/status.js";
import type { PeerDialer } from "../../../rpc/dialing/peer-dialer.js";
import { isSameAddress } from "../../../util/same-address.js";
import { clockAheadMs, type QueryOptions, queryOptions, queryPeer } from "../query-peer.js";

export interface ClusterReportOptions {
  readonly status: NodeStatus;
  /** The metrics of this node. */
  readonly metrics: MetricsResponse;
  /** The address of this node if it is not a member. */
  readonly advertise?: string | undefined;
  readonly dialer: PeerDialer;
  readonly context: HandlerContext;
}

/** The failure of another node is reported in the response, not thrown. */
export async function clusterReport(
  { status, metrics, advertise, dialer, context }: ClusterReportOptions,
  { signal, deadlineMs }: CallOptions,
): Promise<ClusterResponse> {
  const { id: self, membership } = status;
  const options = queryOptions(context, deadlineMs, signal);
  const ids = [...new Set([...memberIds(membership), self])].sort((a, b) => (a < b ? -1 : 1));
  const query = (id: bigint, address: string): Promise<NodeReport> =>
    nodeReport({ id, address, clusterId: status.clusterId }, dialer, options);
  const nodes = ids.map(async (id): Promise<NodeReport> => {
    const address = membership.addresses.get(id);
    if (id !== self) return query(id, address ?? "");
    const listed = metrics.addressList?.advertise;
    // If this node's folder was moved, another one may have taken its place.
    const hasMoved = address !== undefined && listed !== undefined && !isSameAddress(address, listed);
    const occupant = hasMoved ? (await query(id, address)).occupant : undefined;
    return create(NodeReportSchema, { id, address: address ?? advertise ?? "", metrics, occupant });
  });
  return create(ClusterResponseSchema, { id: self, nodes: await Promise.all(nodes) });
}

async function nodeReport(
  { id, address, clusterId }: { readonly id: bigint; readonly address: string; readonly clusterId: string },
  dialer: PeerDialer,
  options: QueryOptions,
): Promise<NodeReport> {
  const queriedAtMs = Date.now();
  const result = await queryPeer(address, options, () =>
    createClient(RaftMetricsService, dialer.dial(address)).metrics({ withLoad: true }, options),
  );
  if ("problem" in result) return create(NodeReportSchema, { id, address, ...result });
  const { response: metrics } = result;
  const ahead = clockAheadMs(metrics.nowMs, queriedAtMs);
  if (metrics.id !== id) {
    const wait = metrics.waitingFor === undefined ? "" : `, and reports: ${metrics.waitingFor}`;
    const problem = `node ${metrics.id} responds at ${address}${wait}`;
    const found = metrics.clusterId === clusterId && { occupant: metrics, clockAheadMs: ahead };
    return create(NodeReportSchema, { id, address, problem, ...found });
  }
  return create(NodeReportSchema, { id, address, metrics, clockAheadMs: ahead });
}
