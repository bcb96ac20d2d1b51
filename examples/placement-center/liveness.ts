// Detects dead brokers. Heartbeats stay in the leader's memory; only an expiry is written to the log.

import type { Replica } from "raft-node";
import type { machine } from "./machine.js";

const CHECKS_PER_TIMEOUT = 10;

/** Starts the detection, and returns the function that records a heartbeat of a broker's epoch. */
export function expireSilentBrokers(
  replica: Replica<typeof machine>,
  timeoutMs: number,
): (epoch: bigint) => void {
  let silentChecks = new Map<bigint, number>();
  replica.whileLeader(async ({ signal, sleep }) => {
    // A new leader has seen no heartbeats, so every broker gets a full timeout.
    silentChecks.clear();
    for (;;) {
      await sleep(timeoutMs / CHECKS_PER_TIMEOUT);
      const brokers = await replica.queries.brokers(undefined, { signal });
      silentChecks = new Map(brokers.map(({ epoch }) => [epoch, (silentChecks.get(epoch) ?? 0) + 1]));
      for (const { id, epoch } of brokers) {
        const isDead = (silentChecks.get(epoch) ?? 0) > CHECKS_PER_TIMEOUT;
        if (isDead) await replica.commands.expireBroker({ id, epoch }, { signal });
      }
    }
  });
  return (epoch) => silentChecks.delete(epoch);
}
