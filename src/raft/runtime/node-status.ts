// Collects the status of a running node.

import { withJson } from "../core/json-view.js";
import type { Runtime } from "./runtime.js";
import type { NodeStatus } from "./status/status.js";

type DerivedField = "agreement" | "leaderId" | "leaderAddress" | "mismatchedPeers" | "snapshotFailure";

/** The fields that a node also offers one by one. */
type DerivedStatus = Pick<NodeStatus, DerivedField> & {
  readonly isMember: boolean;
  readonly internals: Pick<NodeStatus, "stuck" | "waitingFor">;
};

export function statusOf(node: DerivedStatus, runtime: Runtime): NodeStatus {
  const { options, peers } = runtime;
  const { base, monitors, messages } = runtime.parts;
  const core = runtime.coreStatus();
  const { stuck, waitingFor } = node.internals;
  const { id, clusterId, stateMachine, snapshots } = options;
  return withJson({
    id,
    clusterId,
    state: runtime.state,
    impairment: monitors.impairment(),
    ...(stuck && { stuck }),
    agreement: node.agreement,
    role: base.role,
    term: core.hardState.term,
    vote: core.hardState.vote === 0n ? undefined : core.hardState.vote,
    leaderId: node.leaderId,
    leaderAddress: node.leaderAddress,
    asleep: runtime.isAsleep,
    firstIndex: core.firstIndex,
    lastIndex: core.lastIndex,
    persisted: core.persisted,
    commit: core.hardState.commit,
    applied: stateMachine.appliedIndex,
    snapshotIndex: snapshots.latest()?.metadata?.index ?? 0n,
    membership: peers.membership,
    member: node.isMember,
    ...(waitingFor !== undefined && { waitingFor }),
    mismatchedPeers: node.mismatchedPeers,
    promotable: core.promotable,
    transferringTo: runtime.isLeader ? core.leadTransferee : undefined,
    progress: runtime.isLeader ? (core.progress ?? []) : [],
    pendingProposals: runtime.requests.proposals.count,
    pendingReads: runtime.requests.reads.count,
    inboxMessages: messages.inbox.size,
    readysInFlight: messages.loop.inFlight.length,
    slowWriteMs: monitors.health.slowWriteMs,
    applyLagMs: monitors.applyLag.measureMs(),
    snapshotFailure: node.snapshotFailure,
    space: runtime.space,
  });
}
