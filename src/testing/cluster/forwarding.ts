// Sends a proposal from any node of a test cluster to its leader. It stands in for the RPC that does this in production.

import { RaftNodeError } from "../../node/errors.js";
import { DEFAULT_LIMITS } from "../../node/options.js";
import type { RaftNode } from "../../node/raft-node.js";
import type { CallOptions } from "../../node/requests/calls.js";
import type { ProposeResult } from "../../node/requests/proposals.js";
import { delay } from "../../util/delay.js";
import type { World } from "./world.js";

/** Retries only while it is certain that the command was not applied. */
export async function proposeAtLeader(
  world: World,
  from: RaftNode,
  data: Uint8Array,
  options: CallOptions = {},
): Promise<ProposeResult> {
  const { clock, network, running } = world;
  const { deadlineMs: limitMs = DEFAULT_LIMITS.defaultDeadlineMs } = options;
  const untilMs = clock.nowMs() + limitMs;
  const reaches = ({ id }: RaftNode): boolean => id === from.id || network.connects(from.id, id);
  let deadlineMs = limitMs;
  do {
    const leader = running.get(await from.leaderKnown({ ...options, deadlineMs }));
    deadlineMs = untilMs - clock.nowMs();
    if (leader !== undefined && reaches(leader) && deadlineMs > 0) {
      const result = await leader.propose(data, { ...options, deadlineMs }).catch(unlessRetryable);
      if (result !== undefined && reaches(leader)) return result;
      if (result !== undefined) throw new RaftNodeError("outcomeUnknown", "the leader's response was lost");
    }
    await delay(clock, world.tickIntervalMs);
    deadlineMs = untilMs - clock.nowMs();
  } while (deadlineMs > 0);
  throw new RaftNodeError("noLeader", `node ${from.id} could not reach a leader within ${limitMs} ms`);
}

function unlessRetryable(error: unknown): undefined {
  const isRetryable =
    error instanceof RaftNodeError &&
    !error.mayBeApplied &&
    ["notLeader", "proposalDropped", "nodeStopped", "notMember"].includes(error.code);
  if (!isRetryable) throw error;
}
