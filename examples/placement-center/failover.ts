// The leader's background work: it expires silent brokers, and reassigns their partitions.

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
export function reassignPartitions(replica: PlacementReplica): void {
  replica.whileLeader(async ({ signal, sleep }) => {
    for (;;) {
      const isPending = await replica.read(
        // Until every node has been upgraded, the state is that of an earlier release.
        ({ state }) => "reassignments" in state && [...state.reassignments.range({ limit: 1 })].length > 0,
        { signal, consistency: "serializable" },
      );
      if (isPending) await replica.commands.reassignBatch(undefined, { signal });
      else await sleep(POLL_MS);
    }
  });
}
