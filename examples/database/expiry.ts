import { defineDatabase, queryTime, type Replica, table } from "raft-node";
import { z } from "zod";

export const machine = defineDatabase({
  tables: { sessions: table<string, { expiresAt: number }>().index("byExpiry", ["expiresAt"]) },
  commands: {
    renew: {
      input: z.string(),
      apply: ({ sessions }, id, { now }) => sessions.put(id, { expiresAt: now + 60_000 }),
    },
    expire: {
      apply: ({ sessions }, _, { now }) => sessions.index("byExpiry").deleteBatch({ end: [now] }),
    },
  },
  queries: {
    isDue: ({ sessions }) => sessions.index("byExpiry").count({ end: [queryTime()], limit: 1 }) > 0,
  },
});

export function expireSessions(replica: Replica<typeof machine>): void {
  replica.whileLeader(async ({ signal, sleep }) => {
    while (!signal.aborted) {
      if (await replica.queries.isDue(undefined, { signal }))
        await replica.commands.expire(undefined, { signal });
      else await sleep(1_000);
    }
  });
}
