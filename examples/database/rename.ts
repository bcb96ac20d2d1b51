import { type DatabaseTransaction, defineDatabase, table } from "raft-node";
import { z } from "zod";

// The deployed release has only the table `users`, which is to become `accounts`.
const tables = { users: table<string, number>(), accounts: table<string, number>() };
type Tables = DatabaseTransaction<typeof tables>;
type Name = keyof Tables;

/** The commands and queries, which read one table and write one or both. */
function using(source: Name, targets: readonly Name[]) {
  return {
    tables,
    commands: {
      deposit: {
        input: z.string(),
        apply(state: Tables, name: string) {
          const balance = (state[source].get(name) ?? 0) + 1;
          for (const target of targets) state[target].put(name, balance);
        },
      },
      close: {
        input: z.string(),
        apply(state: Tables, name: string) {
          for (const target of targets) state[target].delete(name);
        },
      },
    },
    queries: { all: (state: Record<Name, Pick<Tables[Name], "range">>) => [...state[source].range()] },
  };
}

export const first = defineDatabase({
  ...using("users", ["users", "accounts"]),
  backfills: {
    copyUsers: { table: "users", apply: ({ accounts }, [name, balance]) => accounts.put(name, balance) },
    // While releases were mixed, the deployed one has deleted rows only from `users`.
    pruneAccounts: {
      table: "accounts",
      apply: ({ users, accounts }, [name]) => users.has(name) || accounts.delete(name),
    },
  },
});

/** Deploy it when both backfills are complete. */
export const second = defineDatabase(using("accounts", ["users", "accounts"]));

/** Deploy it when every member runs the second release. */
export const third = defineDatabase({
  ...using("accounts", ["accounts"]),
  backfills: { dropUsers: { table: "users", apply: ({ users }, [name]) => users.delete(name) } },
});
