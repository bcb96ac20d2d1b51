import { defineDatabase, table } from "raft-node";
import { z } from "zod";

const fold = (name: string): string => name.normalize("NFKC").toLowerCase();

export const machine = defineDatabase({
  tables: {
    teams: table<number, { name: string; folded: string }>().index("byName", ["folded"], { unique: true }),
  },
  commands: {
    setName: {
      input: z.strictObject({ id: z.number(), name: z.string() }),
      apply: ({ teams }, { id, name }) => teams.put(id, { name, folded: fold(name) }),
    },
  },
  queries: { team: ({ teams }, name: string) => teams.index("byName").get([fold(name)]) },
});
