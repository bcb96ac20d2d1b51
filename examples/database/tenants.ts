// Tenants keep notes that no other tenant can reach, and a worker follows and removes those of all tenants.

import { defineDatabase, type ExposeConfig, type RemoteCall, reject, table } from "raft-node";
import { z } from "zod";

// A client's types let it omit the tenant, but the schema refuses the call if nobody has filled it in.
const tenant = z.string().min(1).prefault("");
const NoteId = z.strictObject({ tenant, title: z.string().max(100) });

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

/** The feed has the rows of all tenants, so it is not among these calls. */
function isForTenants({ kind, name }: RemoteCall<typeof machine>): boolean {
  if (kind === "command") return name === "write" || name === "remove";
  return kind === "query" && name === "note";
}

export const expose = {
  commands: ["write", "remove"],
  queries: { note: { input: NoteId } },
  changes: { tables: ["notes"], rowsOnly: true },
  authorize(call) {
    const { caller, kind, name, input } = call;
    if (caller?.name === "worker")
      return (kind === "changes" && name === "notes") || (kind === "command" && name === "remove");
    if (!caller?.name.startsWith("tenant-") || !isForTenants(call)) return false;
    return { input: { ...input, tenant: caller.name } };
  },
} satisfies ExposeConfig<typeof machine>;
