import { setTimeout } from "node:timers/promises";
import { CommandRejected, type LeaseRun, RaftNodeError, type RemoteDatabase } from "raft-node/client";
import type { machine } from "./registry.ts";

type Registry = Pick<RemoteDatabase<typeof machine>, "commands" | "leases">;
type Work = (lease: LeaseRun, epoch: bigint) => Promise<void>;

/** Runs `work` whenever this process is the active one, until it returns or throws, or `stop` aborts. */
export async function whileActive(
  db: Registry,
  address: string,
  work: Work,
  stop: AbortSignal,
): Promise<void> {
  while (!stop.aborted) {
    const epoch = await tryToJoin(db, address);
    if (epoch !== undefined) {
      try {
        await db.leases.workers.whileHeld("scheduler", epoch, (lease) => work(lease, epoch), {
          signal: stop,
        });
        return;
      } catch (error) {
        const hasLeaseEnded = error instanceof CommandRejected && error.command === "(lease)";
        if (!hasLeaseEnded) throw error;
      }
    }
    await setTimeout(1_000);
  }
}

/** Returns no epoch while another process is active, or during an outage. */
async function tryToJoin(db: Registry, address: string): Promise<bigint | undefined> {
  try {
    // This takes no signal, because a cancelled command can leave a lease that nobody releases.
    return await db.commands.join({ name: "scheduler", address });
  } catch (error) {
    if (db.commands.join.isRejection(error)) return undefined;
    if (error instanceof RaftNodeError && ["invalidArgument", "nodeStopped"].includes(error.code))
      throw error;
    console.warn(`cannot join, and will retry: ${error}`);
    return undefined;
  }
}
