import { defineDatabase, table } from "raft-node";
import { z } from "zod";

export const machine = defineDatabase({
  tables: { cities: table<number, { name: string }>().index("byName", ["name"]) },
  commands: {
    add: {
      input: z.strictObject({ id: z.number(), name: z.string() }),
      apply: ({ cities }, { id, name }) => cities.put(id, { name }),
    },
  },
  queries: {
    suggest({ cities }, typed: string) {
      const next = cities.index("byName").range({ start: [typed], limit: 10 });
      return Array.from(next, ([, { name }]) => name).filter((name) => name.startsWith(typed));
    },
  },
});
