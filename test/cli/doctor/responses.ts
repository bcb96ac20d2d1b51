// Builds the results of querying a cluster, by default a healthy one of three nodes.

import { create } from "@bufbuild/protobuf";
import type { NodeResult } from "../../../src/admin/diagnosis/node-result.js";
import { type MetricsResponse, MetricsResponseSchema, Role } from "../../../src/gen/raftnode/metrics_pb.js";

export interface Facts
  extends Omit<Partial<MetricsResponse>, "$typeName" | "$unknown" | "membership" | "peers"> {
  readonly membership?: {
    readonly members: ReturnType<typeof members>;
    readonly index?: bigint;
    readonly votersIncoming?: bigint[];
    readonly votersOutgoing?: bigint[];
  };
  readonly peers?: readonly {
    readonly id: bigint;
    readonly state: string;
    readonly recentActive: boolean;
    readonly pendingSnapshot?: bigint;
  }[];
}

export function members(voters: readonly bigint[], learners: readonly bigint[] = []) {
  return [...voters, ...learners].map((id) => ({ id, address: `h:${id}`, learner: learners.includes(id) }));
}

export function response(
  id: bigint,
  { membership, peers = [], ...facts }: Facts = {},
  clockAheadMs = 0,
): NodeResult {
  const metrics = create(MetricsResponseSchema, {
    id,
    clusterId: "c",
    role: id === 1n ? Role.LEADER : Role.FOLLOWER,
    term: 5n,
    leaderId: 1n,
    commit: 5_000n,
    applied: 5_000n,
    membership: membership ?? { members: members([1n, 2n, 3n]), index: 1n },
    peers: [...peers],
    version: "1.0.0",
    ...facts,
  });
  return { endpoint: `h:${id}`, metrics, clockAheadMs };
}

/** Returns the same response from a different endpoint. */
export function at(endpoint: string, asked: NodeResult): NodeResult {
  return { ...asked, endpoint };
}

export function silent(id: bigint): NodeResult {
  return { endpoint: `h:${id}`, why: "connect ECONNREFUSED" };
}

export const HEALTHY = [response(1n), response(2n), response(3n)];
