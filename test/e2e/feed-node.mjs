// A node of a database with an index, on any built checkout. Its argument is a JSON object: { checkout, id, members, dataDir,
// hasLeases }. It reads lines such as "put 0 100" or "read", and prints each one again with its result.

import { join } from "node:path";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";
import { inspect } from "node:util";
import { z } from "zod";

const { checkout, hasLeases, ...options } = JSON.parse(process.argv[2]);
const { defineDatabase, embedRaftNode, table } = await import(
  pathToFileURL(join(checkout, "dist", "index.js"))
);

const EPOCH = 1;

const machine = defineDatabase({
  tables: { rows: table().index("byZone", ["zone", "at"]), workers: table() },
  commands: {
    put: {
      input: z.object({ n: z.number(), tags: z.array(z.string()).default(["é"]) }),
      apply({ rows }, { n, tags }) {
        rows.put([n % 40, -0.5], { zone: `zone ${n % 7}`, at: new Date(n), epoch: BigInt(n), tags });
        return rows.delete([(n + 30) % 40, -0.5]);
      },
    },
    join: {
      input: z.object({ worker: z.number(), ttlMs: z.number() }),
      apply: ({ workers }, { worker, ttlMs }) => workers.put(worker, { epoch: EPOCH, ttlMs }),
    },
  },
  queries: { byZone: ({ rows }) => [...rows.index("byZone").range()] },
  ...(hasLeases && {
    leases: { workers: { onEnd: ({ rows }, { key, reason }) => rows.put([key], { zone: reason, at: 0 }) } },
  }),
});

const ignore = () => {};
const print = (level) => (_, message) => console.log(`${level} ${message}`);
const replica = await embedRaftNode({
  ...options,
  clusterId: "feeds",
  machine,
  compaction: { afterEntries: 20, keepEntries: 5 },
  callBudget: { defaultDeadlineMs: 60_000 },
  logger: { debug: ignore, info: print("info"), warn: ignore, error: print("alarm") },
});

const failure = ({ code, outcome }) => ({ code, outcome });
const calls = {
  join: (worker, ttlMs) => replica.commands.join({ worker, ttlMs }),
  renew: (worker, deadlineMs) => replica.leases.workers.renew(worker, EPOCH, { deadlineMs }).catch(failure),
  release: async (worker) => (await replica.leases.workers.hold(worker, EPOCH)).release(),
  committed: async () => Number(await replica.node.readIndex()),
  async put(from, to) {
    for (let n = from; n < to; n += 1) await replica.commands.put({ n });
  },
  async read() {
    const rows = await replica.queries.byZone();
    const changes = [];
    for await (const change of replica.changes({ after: 0n, until: replica.stateMachine.appliedIndex }))
      changes.push(inspect(change, { depth: null }));
    return { rows: inspect(rows, { depth: null }), changes };
  },
};
for await (const line of createInterface(process.stdin)) {
  const [name, ...numbers] = line.split(" ");
  console.log(`${line} ${JSON.stringify((await calls[name](...numbers.map(Number))) ?? null)}`);
}
process.exit();
