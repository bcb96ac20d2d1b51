// A small database of accounts, and its parts.

import { z } from "zod";
import { defineDatabase, table } from "../../src/database/index.js";
import { encodeCommand } from "../../src/database/ledger/entry-format.js";
import { DATABASE_VERSION } from "../../src/protocol/machine-version.js";

export const tables = { accounts: table<string, number>() };
export const deposit = z.object({ name: z.string(), amount: z.number() });
export const queries = {
  all: ({ accounts }: { accounts: { range(): Iterable<[string, number]> } }) => [...accounts.range()],
};

export function bank(fee: number, onRun: () => void = () => {}) {
  return defineDatabase({
    tables,
    commands: {
      deposit: {
        input: deposit,
        apply({ accounts }, { name, amount }, { reject, index }) {
          onRun();
          const balance = (accounts.get(name) ?? 0) + amount - fee;
          accounts.put(name, balance);
          return balance < 0 ? reject("overdrawn") : { balance, index };
        },
      },
      takeFirst: {
        apply({ accounts }) {
          for (const [name] of accounts.range({ limit: 1 })) return accounts.delete(name) && name;
          return undefined;
        },
      },
    },
    queries,
  });
}

/** Returns the proposal of a deposit of 10. @param parsedBy 1 if it is meant for `previous` */
export function request(sequence: bigint, parsedBy = DATABASE_VERSION): Uint8Array {
  const id = { session: "s".repeat(16), sequence, finishedBelow: 0n, knownRevision: 0n, parsedBy };
  return encodeCommand(id, 0, "", "deposit", '{"name":"ada","amount":10}');
}
