import { defineDatabase, table } from "raft-node";
import { z } from "zod";

const text = z.string().max(100);

export const machine = defineDatabase({
  tables: { workers: table<string, { epoch: bigint; ttlMs: number; address: string }>() },
  commands: {
    join: {
      input: z.strictObject({ name: text, address: text }),
      apply({ workers }, { name, address }, { index, reject }) {
        if (workers.has(name)) return reject("alreadyExists", "its lease has not ended");
        workers.put(name, { epoch: index, ttlMs: 10_000, address });
        return index;
      },
    },
  },
  leases: { workers: {} },
  views: { alive: () => ({ workers: {} }) },
});
