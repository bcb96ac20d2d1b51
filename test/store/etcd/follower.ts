import { createRouterTransport, type Transport } from "@connectrpc/connect";
import { LeaderCalls } from "../../../src/server/services/leader/leader-calls.js";
import { etcdRoutes } from "../../../src/store/etcd/etcd-routes.js";
import { systemClock } from "../../../src/util/system-clock.js";
import type { MemoryNode } from "../memory-node.js";

/** Serves etcd's API from an in-memory follower that uses these parts and forwards its writes to the leader. */
export function followerOf(leader: Transport, parts: MemoryNode["parts"]): Transport {
  const dialer = { dial: () => leader, neverSent: () => false };
  const readIndex = () => parts.node.readIndex();
  const node = { id: 2n, isLeader: false, leaderId: 1n, leaderAddress: "h:1", readIndex, on: () => () => {} };
  const calls = new LeaderCalls({ node, dialer, clock: systemClock });
  return createRouterTransport(etcdRoutes({ ...parts, calls }));
}
