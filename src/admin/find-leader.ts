// Finds the leader of a group in the metrics of its nodes, for the command and the console.

import { type MetricsResponse, Role } from "../gen/raftnode/metrics_pb.js";
import type { GroupMembers } from "./replace-member.js";

const POLL_INTERVAL_MS = 250;
/** The attempts to find a leader span more time than an election takes. */
const MAX_ATTEMPTS = 40;

/** Returns the node that claims leadership in the highest term, since a deposed leader may not know it yet. */
export function newestLeader(responses: readonly MetricsResponse[]): MetricsResponse | undefined {
  return responses.filter(({ role }) => role === Role.LEADER).sort((a, b) => Number(b.term - a.term))[0];
}

/**
 * Waits out an election, and resolves with the leader and its members, or with undefined if no leader appears.
 * @param survey returns the metrics of the nodes that respond, or throws to end the search
 */
export async function findLeader(
  survey: () => Promise<readonly MetricsResponse[]>,
): Promise<{ id: bigint; membership: GroupMembers } | undefined> {
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt += 1) {
    const leader = newestLeader(await survey());
    if (leader !== undefined) {
      const { members = [], index = 0n, joint = false } = leader.membership ?? {};
      return { id: leader.id, membership: { members, index, joint } };
    }
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
  }
  return undefined;
}
