import { defineDatabase, type Replica, table } from "raft-node";
import { z } from "zod";

export const machine = defineDatabase({
  tables: { notes: table<number, string>() },
  commands: {
    add: { input: z.tuple([z.number(), z.string()]), apply: ({ notes }, [id, text]) => notes.put(id, text) },
  },
  queries: {
    page({ notes }, after?: string) {
      const rows = [...notes.range({ after, limit: 100 })];
      const last = rows.at(-1);
      return { rows, next: last && notes.cursor(last) };
    },
  },
});

export async function* allNotes(replica: Replica<typeof machine>): AsyncGenerator<[number, string]> {
  let page = await replica.queries.page();
  while (page.next !== undefined) {
    yield* page.rows;
    page = await replica.queries.page(page.next);
  }
}
