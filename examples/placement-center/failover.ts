// The leader's background work: it expires silent brokers, and moves partitions.

import { type HeartbeatTracker, trackHeartbeats } from "raft-node";
import type { PlacementReplica } from "./machine.js";

const POLL_MS = 100;

/** Heartbeats stay in the leader's memory. Only an expiry is written to the log. */
export function expireSilentBrokers(replica: PlacementReplica, timeoutMs: number): HeartbeatTracker {
  return trackHeartbeats(replica, {
    timeoutMs,
    sessions: () => replica.queries.brokers(),
    key: (broker) => broker.epoch,
    expire: ({ id, epoch }, options) => replica.commands.expireBroker({ id, epoch }, options),
  });
}

/** Only one batch is in flight, so the commands of clients run in between. */
export function balancePartitions({ commands, queries, whileLeader }: PlacementReplica): void {
  whileLeader(async ({ signal, sleep }) => {
    for (;;) {
      if (await queries.isBalanced(undefined, { signal, consistency: "serializable" })) await sleep(POLL_MS);
      else await commands.moveBatch(undefined, { signal });
    }
  });
}
