// The leader's background work: it moves partitions from dead brokers, and to new ones.

import type { PlacementReplica } from "./machine.ts";

const POLL_MS = 100;

/** Only one batch is in flight, so the commands of clients run in between. */
export function balancePartitions({ commands, queries, whileLeader }: PlacementReplica): void {
  whileLeader(async ({ signal, sleep }) => {
    while (!signal.aborted) {
      if (await queries.isBalanced(undefined, { signal, consistency: "serializable" })) await sleep(POLL_MS);
      else await commands.moveBatch(undefined, { signal });
    }
  });
}
