import { defineDatabase, type Replica, table } from "raft-node";
import { z } from "zod";

type Row = [id: number, text: string];

export const machine = defineDatabase({
  tables: { notes: table<number, string>() },
  commands: {
    add: { input: z.tuple([z.number(), z.string()]), apply: ({ notes }, [id, text]) => notes.put(id, text) },
  },
  queries: { page: ({ notes }, after?: Row) => [...notes.range({ after, limit: 100 })] },
});

export async function* allNotes(replica: Replica<typeof machine>): AsyncGenerator<Row> {
  let page = await replica.queries.page();
  while (page.length > 0) {
    yield* page;
    page = await replica.queries.page(page.at(-1));
  }
}
