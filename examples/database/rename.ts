import { defineDatabase, type Table, table } from "raft-node";
import { z } from "zod";

const plain = table<string, { email: string }>();
const unique = plain.index("byEmail", ["email"], { unique: true });

// The deployed release has only the table `users`, which is to become `accounts`.
type Name = "users" | "accounts";
type Tables = Record<Name, Table<string, { email: string }>>;

/** The commands and queries, which read one table and write one or both. */
function using(source: Name, targets: readonly Name[]) {
  return {
    commands: {
      save: {
        input: z.strictObject({ name: z.string(), email: z.string() }),
        apply(state: Tables, { name, email }: { name: string; email: string }) {
          for (const target of targets) state[target].put(name, { email });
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
  // `accounts` has outdated rows until the backfills end, so a unique index on it would refuse current ones.
  tables: { users: unique, accounts: plain },
  ...using("users", ["users", "accounts"]),
  backfills: {
    copyUsers: { table: "users", apply: ({ accounts }, [name, user]) => accounts.put(name, user) },
    // While releases were mixed, the deployed one has deleted rows only from `users`.
    pruneAccounts: {
      table: "accounts",
      apply: ({ users, accounts }, [name]) => users.has(name) || accounts.delete(name),
    },
  },
});

/** Deploy it when both backfills are complete. */
export const second = defineDatabase({
  tables: { users: unique, accounts: unique },
  ...using("accounts", ["users", "accounts"]),
});

/** Only a table with a unique index needs this release. Deploy it when every member runs the second, and that index of `accounts` is ready. */
export const withoutOldIndex = defineDatabase({
  tables: { users: plain, accounts: unique },
  ...using("accounts", ["users", "accounts"]),
});

/** Deploy it when every member runs the release before it, and `users` has no unique index any more. */
export const third = defineDatabase({
  tables: { users: plain, accounts: unique },
  ...using("accounts", ["accounts"]),
  backfills: { dropUsers: { table: "users", apply: ({ users }, [name]) => users.delete(name) } },
});
