import { defineDatabase, table } from "raft-node";
import { z } from "zod";

type Old = { euros: number };
type New = { cents: number };

const input = z.strictObject({ name: z.string(), cents: z.number().int() });
const centsOf = (row: Old | New = { cents: 0 }): number =>
  "cents" in row ? row.cents : Math.round(row.euros * 100);
const inBothShapes = (cents: number): Old & New => ({ euros: cents / 100, cents });

/** The first release reads either shape, and writes rows that the deployed release can still read. */
export const first = defineDatabase({
  tables: { accounts: table<string, Old | New>() },
  commands: {
    deposit: {
      input,
      apply: ({ accounts }, { name, cents }) =>
        accounts.put(name, inBothShapes(centsOf(accounts.get(name)) + cents)),
    },
  },
  queries: { cents: ({ accounts }, name: string) => centsOf(accounts.get(name)) },
  backfills: {
    toCents: {
      table: "accounts",
      apply: ({ accounts }, [name, row]) => accounts.put(name, inBothShapes(centsOf(row))),
    },
  },
});

/** Deploy the second release when the backfill is complete. */
export const second = defineDatabase({
  tables: { accounts: table<string, New>() },
  commands: {
    deposit: {
      input,
      apply: ({ accounts }, { name, cents }) =>
        accounts.put(name, { cents: (accounts.get(name)?.cents ?? 0) + cents }),
    },
  },
  queries: { cents: ({ accounts }, name: string) => accounts.get(name)?.cents ?? 0 },
});
