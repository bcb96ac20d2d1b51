// Finds a member that keeps no receipts of idempotency keys, and would therefore apply a retry again.

import { Code, ConnectError } from "@connectrpc/connect";
import { RaftMetricsService } from "../../gen/raftnode/metrics_pb.js";
import { PlacementCenterService } from "../../gen/service_pb.js";
import type { NodeId } from "../../raft/core/types.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import { CLUSTER_HEADER, clusterHeader, FROM_HEADER } from "../../raft/transport/headers.js";
import type { PeerDialer } from "../../rpc/dialing/peer-dialer.js";
import { callUnary } from "../../rpc/dialing/unary.js";

type Member = Pick<RaftNode, "id" | "clusterId" | "membership">;

const RESPONSE_TIMEOUT_MS = 1_000;

/** A member that does not respond is taken to keep receipts, because a majority must be able to write without it. */
export async function findMemberWithoutReceipts(
  node: Member,
  dialer: PeerDialer,
): Promise<string | undefined> {
  const others = [...node.membership.addresses].filter(([id]) => id !== node.id);
  const obstacles = await Promise.all(others.map(([id, address]) => obstacleOf(node, dialer, id, address)));
  return obstacles.find((obstacle) => obstacle !== undefined);
}

/** Returns the options of a short call from this node to another member. */
export function memberCall({ id, clusterId }: Member): {
  headers: Record<string, string>;
  timeoutMs: number;
} {
  const headers = { [CLUSTER_HEADER]: clusterHeader(clusterId), [FROM_HEADER]: id.toString() };
  return { headers, timeoutMs: RESPONSE_TIMEOUT_MS };
}

async function obstacleOf(
  node: Member,
  dialer: PeerDialer,
  id: NodeId,
  address: string,
): Promise<string | undefined> {
  try {
    const { metrics } = RaftMetricsService.method;
    const report = await callUnary(dialer.dial(address), metrics, {}, { timeoutMs: RESPONSE_TIMEOUT_MS });
    const isOutdated = report.id === id && report.logFormat === 0;
    return isOutdated
      ? `node ${id} runs a version before 0.15.0 or a bare RaftNode, and keeps no receipts: upgrade it, or remove it`
      : undefined;
  } catch (error) {
    // A proxy also responds with `Unimplemented` for a member that is stopped, so a foreign member must accept a heartbeat.
    const isUnserved = ConnectError.from(error).code === Code.Unimplemented;
    const isForeign = isUnserved && (await acceptsHeartbeat(node, dialer, address));
    return isForeign ? `node ${id} is another implementation of Raft, and keeps no receipts` : undefined;
  }
}

async function acceptsHeartbeat(node: Member, dialer: PeerDialer, address: string): Promise<boolean> {
  try {
    await callUnary(
      dialer.dial(address),
      PlacementCenterService.method.sendRaftMessage,
      {},
      memberCall(node),
    );
    return true;
  } catch {
    return false;
  }
}
