import { defineDatabase, type Replica, table } from "raft-node";
import { z } from "zod";

const BATCH = 500;

export const machine = defineDatabase({
  tables: { sessions: table<string, { expiresAt: number }>().index("byExpiry", ["expiresAt"]) },
  commands: {
    renew: {
      input: z.string(),
      apply: ({ sessions }, id, { now }) => sessions.put(id, { expiresAt: now + 60_000 }),
    },
    expire: {
      apply({ sessions }, _, { now }) {
        const due = [...sessions.index("byExpiry").range({ end: [now], limit: BATCH })];
        for (const [id] of due) sessions.delete(id);
        return due.length;
      },
    },
  },
});

export function expireSessions(replica: Replica<typeof machine>): void {
  replica.whileLeader(async ({ signal, sleep }) => {
    for (;;) if ((await replica.commands.expire(undefined, { signal })) < BATCH) await sleep(1_000);
  });
}
