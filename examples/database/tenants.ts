// Tenants keep notes that no other tenant can reach, and a worker follows and removes those of all tenants.

import { defineDatabase, type ExposeConfig, reject, table } from "raft-node";
import { z } from "zod";

// A client's types let it omit the tenant, but the schema refuses the call if nobody has filled it in.
const tenant = z.string().min(1).prefault("");
const NoteId = z.object({ tenant, title: z.string().max(100) });

export const machine = defineDatabase({
  tables: { notes: table<[tenant: string, title: string], string>() },
  commands: {
    write: {
      input: NoteId.extend({ text: z.string().max(10_000) }),
      apply({ notes }, { tenant, title, text }) {
        const previous = notes.get([tenant, title]);
        notes.put([tenant, title], text);
        return { previous };
      },
    },
    remove: { input: NoteId, apply: ({ notes }, { tenant, title }) => notes.delete([tenant, title]) },
  },
  queries: {
    note: ({ notes }, { tenant, title }: z.output<typeof NoteId>) =>
      notes.get([tenant, title]) ?? reject("notFound", `there is no note ${title}`),
  },
});

export const expose = {
  commands: ["write", "remove"],
  queries: { note: { input: NoteId } },
  changes: { tables: ["notes"], rowsOnly: true },
  authorize({ caller, kind, name, input }) {
    if (caller?.name === "worker") return kind === "changes" || name === "remove";
    // The feed has the rows of all tenants, so no tenant gets it.
    if (!caller?.name.startsWith("tenant-") || kind === "changes") return false;
    return { input: { ...input, tenant: caller.name } };
  },
} satisfies ExposeConfig<typeof machine>;
