// Finds a member that keeps no receipts of idempotency keys, and would therefore apply a retry again.

import { Code, ConnectError } from "@connectrpc/connect";
import { RaftMetricsService } from "../../gen/raftnode/metrics_pb.js";
import { PlacementCenterService } from "../../gen/service_pb.js";
import type { NodeId } from "../../raft/core/types.js";
import type { WithInternals } from "../../raft/runtime/node-internals.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import { CLUSTER_HEADER, clusterHeader, FROM_HEADER } from "../../raft/transport/headers.js";
import type { PeerDialer } from "../../rpc/dialing/peer-dialer.js";
import { callUnary } from "../../rpc/dialing/unary.js";

export type Member = Pick<RaftNode, "id" | "clusterId" | "membership"> & WithInternals<"isActive">;

const RESPONSE_TIMEOUT_MS = 1_000;
const OUTDATED =
  "runs a version before 0.15.0 or a bare RaftNode, and keeps no receipts: upgrade it, or remove it";
const FOREIGN = "is another implementation of Raft, and keeps no receipts";

/** A member that is down is taken to keep receipts, because a majority must be able to write without it. */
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

/** Whether a call has failed only because a member that takes part in the group is slow. */
export function isSlow({ internals }: Member, id: NodeId, error: unknown): boolean {
  return ConnectError.from(error).code === Code.DeadlineExceeded && internals.isActive(id);
}

async function obstacleOf(
  node: Member,
  dialer: PeerDialer,
  id: NodeId,
  address: string,
): Promise<string | undefined> {
  try {
    const lack = await lackOf(node, dialer, id, address);
    return lack && `node ${id} ${lack}`;
  } catch (error) {
    return isSlow(node, id, error) ? `node ${id} has not yet said whether it keeps receipts` : undefined;
  }
}

/** Returns why a member keeps no receipts, if it does not. @throws if it does not respond */
async function lackOf(
  node: Member,
  dialer: PeerDialer,
  id: NodeId,
  address: string,
): Promise<string | undefined> {
  try {
    const { metrics } = RaftMetricsService.method;
    const report = await callUnary(dialer.dial(address), metrics, {}, { timeoutMs: RESPONSE_TIMEOUT_MS });
    return report.id === id && report.logFormat === 0 ? OUTDATED : undefined;
  } catch (error) {
    if (ConnectError.from(error).code !== Code.Unimplemented) throw error;
  }
  // A proxy responds in the same way for a member that is stopped, so a foreign member must accept a heartbeat.
  await callUnary(dialer.dial(address), PlacementCenterService.method.sendRaftMessage, {}, memberCall(node));
  return FOREIGN;
}
