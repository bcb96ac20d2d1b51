import { defineDatabase, table } from "raft-node";
import { z } from "zod";

type User = { email: string; activeEmail: string | null };

export const machine = defineDatabase({
  tables: { users: table<number, User>().index("byEmail", ["activeEmail"], { unique: true, nulls: "omit" }) },
  commands: {
    register: {
      input: z.strictObject({ id: z.number(), email: z.string() }),
      apply: ({ users }, { id, email }, { reject }) =>
        users.has(id) ? reject("alreadyExists") : users.put(id, { email, activeEmail: email }),
    },
    setDeleted: {
      input: z.strictObject({ id: z.number(), isDeleted: z.boolean() }),
      apply({ users }, { id, isDeleted }, { reject }) {
        const user = users.get(id);
        if (user === undefined) return reject("notFound");
        return users.put(id, { ...user, activeEmail: isDeleted ? null : user.email });
      },
    },
  },
});
