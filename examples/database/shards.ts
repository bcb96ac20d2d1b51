import { defineDatabase, table } from "raft-node";
import { z } from "zod";

const name = z.string().max(100);
const shard = z.int().min(0).max(999);

export const machine = defineDatabase({
  tables: {
    workers: table<string, { epoch: bigint }>(),
    shards: table<number, { owner: string; epoch: bigint; next?: string }>().index("byOwner", ["owner"]),
  },
  commands: {
    join: {
      input: name,
      apply({ workers }, worker, { index, reject }) {
        if (workers.has(worker)) return reject("alreadyExists", "its lease has not ended");
        workers.put(worker, { epoch: index });
        return index;
      },
    },
    /** Assigns a free shard, or asks its owner to hand it over. */
    move: {
      input: z.strictObject({ shard, to: name }),
      apply({ workers, shards }, { shard, to }, { index, reject }) {
        if (!workers.has(to)) return reject("notFound", "the worker has no lease");
        const row = shards.get(shard);
        return shards.put(shard, row ? { ...row, next: to } : { owner: to, epoch: index });
      },
    },
    /** The owner sends it once it has stopped serving the shard. */
    handOver: {
      input: z.strictObject({ shard, epoch: z.bigint() }),
      apply({ workers, shards }, { shard, epoch }, { index }) {
        const row = shards.get(shard);
        if (row?.epoch !== epoch || row.next === undefined) return;
        shards.put(shard, { owner: workers.has(row.next) ? row.next : row.owner, epoch: index });
      },
    },
  },
  leases: {
    workers: {
      ttlMs: 10_000,
      onEnd({ workers, shards }, { key }, { index }) {
        const [anyWorker] = workers.range({ limit: 1 });
        for (const [id, { next }] of [...shards.index("byOwner").range({ prefix: [key] })]) {
          const owner = next !== undefined && workers.has(next) ? next : anyWorker?.[0];
          if (owner === undefined) shards.delete(id);
          else shards.put(id, { owner, epoch: index });
        }
      },
    },
  },
  views: { ofWorker: (worker: string) => ({ shards: { index: "byOwner", prefix: [worker] } }) },
});
