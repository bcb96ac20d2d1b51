// Gets a replica past an entry that only it cannot apply, or that was blamed by mistake.

import type { LogIndex } from "../../../core/types.js";
import type { RaftNode } from "../../../node/raft-node.js";
import type { PeerDialer } from "../../../services/leader/forwarding.js";
import { memberMetrics } from "../../../services/query-peer.js";

const RESPONSE_TIMEOUT_MS = 1_000;

/** Requests a snapshot if the leader has applied the entry. Never rejects. */
export async function followLeader(node: RaftNode, dialer: PeerDialer, index: LogIndex): Promise<void> {
  const { leaderId, leaderAddress } = node;
  if (leaderId === undefined || leaderAddress === undefined || node.isLeader) return;
  const metrics = await memberMetrics(dialer, leaderId, leaderAddress, RESPONSE_TIMEOUT_MS);
  if (metrics === undefined || metrics.applied < index || node.applied >= index) return;
  // It is refused while an earlier request is pending, and without a leader. The next call tries again.
  await node.requestSnapshot().catch(() => {});
}
