// Gets a replica past an entry that only it cannot apply, or that was blamed by mistake.

import type { LogIndex } from "../../../core/types.js";
import type { RaftNode } from "../../../node/raft-node.js";
import type { PeerDialer } from "../../../services/leader/forwarding.js";
import { hasLeaderApplied } from "../../../services/skip-entry.js";

/** Requests a snapshot if the leader has applied the entry. Never rejects. */
export async function followLeader(node: RaftNode, dialer: PeerDialer, index: LogIndex): Promise<void> {
  if (!(await hasLeaderApplied({ node, dialer }, index)) || node.applied >= index) return;
  // It is refused while an earlier request is pending, and without a leader. The next call tries again.
  await node.requestSnapshot().catch(() => {});
}
