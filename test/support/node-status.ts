// Builds the status of a healthy leader of a new three-node group.

import { newConfState } from "../../src/raft/core/messages.js";
import { membershipOf } from "../../src/raft/runtime/membership/membership.js";
import type { NodeStatus } from "../../src/raft/runtime/status/status.js";

export function nodeStatus(change: Partial<NodeStatus> = {}): NodeStatus {
  const addresses = new Map([1n, 2n, 3n].map((id) => [id, `h${id}:1`]));
  return {
    id: 1n,
    clusterId: "c",
    state: "running",
    role: "leader",
    space: "ok",
    asleep: false,
    member: true,
    vote: undefined,
    leaderId: 1n,
    leaderAddress: "h1:1",
    mismatchedPeers: [],
    promotable: true,
    transferringTo: undefined,
    term: 0n,
    firstIndex: 0n,
    lastIndex: 0n,
    persisted: 0n,
    commit: 0n,
    applied: 0n,
    snapshotIndex: 0n,
    pendingProposals: 0,
    pendingReads: 0,
    inboxMessages: 0,
    readysInFlight: 0,
    progress: [],
    membership: membershipOf(newConfState({ voters: [1n, 2n], learners: [3n] }), 1n, addresses),
    ...change,
  };
}
