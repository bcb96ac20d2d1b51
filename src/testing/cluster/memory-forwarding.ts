// Carries a command from one node of a test cluster to another, in place of the RPC that does this in production.

import { LeaderError } from "../../raft/routing/errors.js";
import type { LocalClientOptions } from "../../raft/routing/local-client.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import { addressOf, type World } from "./world.js";

export function memoryForwarder(
  { running, network, time }: World,
  from: RaftNode,
): LocalClientOptions["forward"] {
  return async (address, { command, essential, tag }, request) => {
    const leader = [...running.values()].find(({ id }) => addressOf(id) === address);
    if (leader === undefined || !network.connects(from.id, leader.id)) {
      throw new RaftNodeError("noLeader", `the leader at ${address} cannot be reached`);
    }
    const { signal, ending } = request;
    const options = { essential, tag, signal, ending, deadlineMs: request.requireTime() };
    const [response] = await Promise.allSettled([leader.propose(command, options)]);
    if (!running.has(leader.id) || !network.connects(leader.id, from.id))
      throw request.lost(address, undefined);
    if (response.status === "fulfilled") {
      // The response reaches a real follower before the news of the commit, so the caller must not find its write there yet.
      network.pause(from.id);
      time.afterWaiters(() => network.resume(from.id));
      return response.value;
    }
    const error: unknown = response.reason;
    if (!(error instanceof RaftNodeError)) throw error;
    throw new LeaderError(error.code, error.message, error, leader.leaderAddress);
  };
}
