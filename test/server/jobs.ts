// A durable job queue on a single node, for the tests of what operators see of a typed machine.

import { z } from "zod";
import { MembershipContextSchema } from "../../src/gen/records/raft_pb.js";
import { defineDatabase, defineDurableMachine, table } from "../../src/index.js";
import { addressesFor } from "../support/nodes.js";
import { temporaryFolder } from "../support/temporary-folder.js";

export const jobMachine = defineDurableMachine({
  tables: { jobs: table<[string, bigint], { title: string }>() },
  commands: {
    add: {
      input: z.object({ id: z.bigint(), title: z.string() }),
      since: 2,
      apply: ({ jobs }, { id, title }, { reject }) =>
        jobs.has(["mail", id]) ? reject("alreadyExists") : jobs.put(["mail", id], { title }),
    },
    broken: {
      input: MembershipContextSchema,
      apply(): void {
        throw new Error("broken");
      },
    },
  },
});

export function jobDatabase() {
  const tables = { jobs: table<[string, bigint], { title: string }>().index("byTitle", ["title"]) };
  return defineDatabase({
    tables,
    commands: {
      add: {
        input: z.object({ id: z.bigint(), title: z.string() }),
        apply: ({ jobs }, { id, title }, { reject }) =>
          jobs.has(["mail", id]) ? reject("alreadyExists") : jobs.put(["mail", id], { title }),
      },
      clear: { apply: ({ jobs }) => Array.from(jobs.range(), ([key]) => jobs.delete(key)).length },
      broken: { apply: (): number => JSON.parse("") },
    },
  });
}

export async function jobNodeOptions() {
  const members = await addressesFor(1);
  const addresses = { members, listen: members[0].address, http: "127.0.0.1:0" };
  const callBudget = { defaultDeadlineMs: 60_000 };
  return {
    ...addresses,
    id: 1,
    clusterId: "jobs",
    dataDir: temporaryFolder(),
    machine: jobMachine,
    callBudget,
  };
}
