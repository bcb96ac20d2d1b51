import { setTimeout } from "node:timers/promises";
import type { LeaseRun, RemoteDatabase } from "raft-node/client";
import type { machine } from "./shards.ts";

type Shards = Pick<RemoteDatabase<typeof machine>, "commands" | "leases" | "views">;
/** Does a short piece of a shard's work. */
type Step = (shard: number, epoch: bigint) => Promise<void>;

/** Serves the worker's shards in turn, until `stop` aborts. It rejects if the lease ends. */
export async function runWorker(db: Shards, name: string, step: Step, stop: AbortSignal): Promise<void> {
  async function serve(lease: LeaseRun): Promise<void> {
    const { signal } = lease;
    const view = await db.views.ofWorker(name, { signal, deadlineMs: Infinity });
    while (!signal.aborted) {
      for (const [shard, { epoch, next }] of [...view.tables.shards]) {
        if (lease.remainingMs === 0 || signal.aborted) return;
        if (next === undefined) await step(shard, epoch);
        else await db.commands.handOver({ shard, epoch }, { signal });
      }
      await setTimeout(100, undefined, { signal });
    }
  }
  await db.leases.workers.whileHeld(name, await db.commands.join(name), serve, { signal: stop });
}
