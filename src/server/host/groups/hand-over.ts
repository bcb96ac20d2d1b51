// Transfers the leadership of all groups before a process stops. The groups take turns, so that the others keep serving.

import type { GroupId } from "../../../raft/core/types.js";
import type { RaftNode } from "../../../raft/runtime/raft-node.js";
import { preferredLeader } from "../../group/preferred-leader.js";
import type { HostProcess } from "../../process/host-process.js";
import { isReady } from "./leader-balance.js";

/** With the other steps of `close()`, this keeps a stop within the 35 seconds that the manual and the templates allow. */
const DEADLINE_MS = 20_000;
const PATIENCE_TIMEOUTS = 5;

/** Never rejects. The groups that this process still leads afterwards elect a leader when it has stopped. */
export async function handOverAll(
  { clock, logger, network }: Pick<HostProcess, "clock" | "logger" | "network">,
  groups: readonly { readonly id: GroupId; readonly node: RaftNode }[],
): Promise<void> {
  const { liveness } = network.transport;
  const startedMs = clock.nowMs();
  let succeededMs = startedMs;
  let skipped = 0;
  const handOver = async (id: GroupId, node: RaftNode): Promise<void> => {
    const nowMs = clock.nowMs();
    // If transfers have stopped succeeding, each further one would only wait for its timeout.
    if (nowMs - succeededMs > PATIENCE_TIMEOUTS * node.electionTimeoutMs || nowMs - startedMs > DEADLINE_MS) {
      skipped += 1;
      return;
    }
    // Balancing would move the group again if another voter took over. `handOver` joins this transfer, and logs its failure.
    const to = preferredLeader(id, node.membership.voters, (voter) => liveness.isAlive(voter));
    if (to !== undefined && isReady(node, to))
      node.transferLeadership(to, { deadlineMs: node.electionTimeoutMs }).catch(() => {});
    await node.internals.handOver();
    if (node.leaderId !== undefined && !node.isLeader) succeededMs = clock.nowMs();
  };
  await Promise.all(
    groups.map(({ id, node }) =>
      node.isLeader && node.membership.voters.length > 1
        ? liveness.queue.run("leader", () => handOver(id, node))
        : node.internals.handOver(),
    ),
  );
  if (skipped > 0)
    logger.warn(
      { groups: skipped },
      "leadership of some groups was not transferred before the stop; the other nodes will elect leaders",
    );
}
