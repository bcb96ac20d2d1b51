// Finds out which command formats the members of a group can read.

import type { MetricsResponse } from "../../gen/raftnode/metrics_pb.js";
import type { NodeId } from "../../raft/core/types.js";
import { ServiceError } from "../../raft/routing/errors.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { type Membership, memberIds } from "../../raft/runtime/membership/membership.js";
import type { PeerDialer } from "../../rpc/dialing/peer-dialer.js";
import { memberMetrics } from "./query-peer.js";

export interface SurveyedMember {
  readonly id: NodeId;
  /** Undefined if the member did not respond. */
  readonly metrics: MetricsResponse | undefined;
}

/** The part of a member's report that says which formats it reads. */
export interface MemberFormat {
  readonly id: NodeId;
  /** Undefined if the member did not respond. */
  readonly metrics: Pick<MetricsResponse, "commandFormat"> | undefined;
}

const RESPONSE_TIMEOUT_MS = 1_000;

/** Queries each other member. It never rejects. */
export function surveyMembers(
  node: { readonly id: NodeId; readonly membership: Membership },
  dialer: PeerDialer,
): Promise<SurveyedMember[]> {
  const { membership } = node;
  const others = memberIds(membership).filter((id) => id !== node.id);
  const queries = others.map(async (id) => {
    const address = membership.addresses.get(id);
    if (address === undefined) return { id, metrics: undefined };
    return { id, metrics: await memberMetrics(dialer, id, address, RESPONSE_TIMEOUT_MS) };
  });
  return Promise.all(queries);
}

/** Returns 0 for a member that did not respond. Versions that predate formats report 0, and read format 1. */
export function newestFormatOf({ metrics }: MemberFormat): number {
  return metrics === undefined ? 0 : Math.max(metrics.commandFormat, 1);
}

/** @throws RaftNodeError `proposalDropped` if a member has not responded, or ServiceError `unsupported` if it is too old */
export function requireReaders(members: readonly MemberFormat[], format: number): void {
  const outdated = members.find((member) => newestFormatOf(member) < format);
  if (outdated === undefined) return;
  const { id, metrics } = outdated;
  if (metrics === undefined) {
    const problem = `node ${id} does not respond, and may run a version that cannot read this write`;
    throw new RaftNodeError("proposalDropped", `${problem}: start it, or remove it from the cluster`);
  }
  throw new ServiceError(
    "unsupported",
    `node ${id} runs an older version, which cannot read this write: upgrade every node first`,
  );
}
