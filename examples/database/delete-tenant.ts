import { defineDatabase, type Replica, table } from "raft-node";
import { z } from "zod";

export const machine = defineDatabase({
  tables: {
    tenants: table<string, { isClosed: boolean }>().index("byClosed", ["isClosed"]),
    files: table<[tenant: string, name: string], string>(),
  },
  commands: {
    save: {
      input: z.strictObject({ tenant: z.string(), name: z.string(), text: z.string() }),
      apply({ tenants, files }, { tenant, name, text }, { reject }) {
        if (tenants.get(tenant)?.isClosed) return reject("failedPrecondition", "the tenant is being deleted");
        if (!tenants.has(tenant)) tenants.put(tenant, { isClosed: false });
        return files.put([tenant, name], text);
      },
    },
    close: { input: z.string(), apply: ({ tenants }, tenant) => tenants.put(tenant, { isClosed: true }) },
    purge: {
      apply({ tenants, files }) {
        for (const [tenant] of tenants.index("byClosed").range({ prefix: [true], limit: 1 }))
          if (files.deleteBatch({ prefix: [tenant] }) === 0) tenants.delete(tenant);
      },
    },
  },
  queries: { isDue: ({ tenants }) => tenants.index("byClosed").count({ prefix: [true], limit: 1 }) > 0 },
});

export function purgeTenants(replica: Replica<typeof machine>): void {
  replica.whileLeader(async ({ signal, sleep }) => {
    while (!signal.aborted) {
      if (await replica.queries.isDue(undefined, { signal }))
        await replica.commands.purge(undefined, { signal });
      else await sleep(1_000);
    }
  });
}
