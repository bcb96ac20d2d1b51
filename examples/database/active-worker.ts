import { setTimeout } from "node:timers/promises";
import { CommandRejected, type HeldLease, type RemoteDatabase } from "raft-node/client";
import type { machine } from "./registry.js";

type Work = (lease: HeldLease, epoch: bigint) => Promise<void>;

/** Runs `work` whenever this process is the active one, until `stop` aborts. */
export async function whileActive(
  db: RemoteDatabase<typeof machine>,
  address: string,
  work: Work,
  stop: AbortSignal,
): Promise<void> {
  let epoch: bigint | undefined;
  while (!stop.aborted) {
    try {
      epoch ??= await db.commands.join({ name: "scheduler", address });
      await using lease = await db.leases.workers.hold("scheduler", epoch);
      try {
        await work(lease, epoch); // It must return when `lease.signal` or `stop` aborts.
      } finally {
        if (!lease.signal.aborted) epoch = undefined; // `await using` releases this one.
      }
    } catch (error) {
      // A rejection means that another process is active, or that the lease has ended.
      if (error instanceof CommandRejected) epoch = undefined;
      else console.warn(error);
      await setTimeout(1_000);
    }
  }
}
