import { defineDatabase, table } from "raft-node";
import { z } from "zod";

const KEEP_MS = 30 * 24 * 60 * 60 * 1000;

type Deposit = { account: string; cents: number; balance: number; at: number };

export const machine = defineDatabase({
  tables: { balances: table<string, number>(), deposits: table<string, Deposit>().index("byTime", ["at"]) },
  commands: {
    deposit: {
      input: z.strictObject({
        id: z.string().max(100),
        account: z.string().max(100),
        cents: z.number().int(),
      }),
      apply({ balances, deposits }, { id, account, cents }, { now, reject }) {
        const first = deposits.get(id);
        if (first?.account === account && first.cents === cents) return first.balance;
        if (first !== undefined) return reject("alreadyExists", `${id} is the id of another deposit`);
        const balance = (balances.get(account) ?? 0) + cents;
        balances.put(account, balance);
        deposits.put(id, { account, cents, balance, at: now });
        // Each new id removes up to two expired ones, so the table needs no other cleanup.
        const expired = [...deposits.index("byTime").range({ end: [now - KEEP_MS], limit: 2 })];
        for (const [old] of expired) deposits.delete(old);
        return balance;
      },
    },
  },
});
