// A node of a database that prints its change feed. It runs on any built checkout. Its argument is a JSON object:
// { checkout, id, members, dataDir }.

import { join } from "node:path";
import { pathToFileURL } from "node:url";

const { checkout, ...options } = JSON.parse(process.argv[2]);
const { defineDatabase, embedRaftNode, table } = await import(
  pathToFileURL(join(checkout, "dist", "index.js"))
);

const machine = defineDatabase({
  tables: { seats: table().index("byName", ["name"]) },
  commands: {},
  queries: { byName: ({ seats }) => Array.from(seats.index("byName").range(), ([seat]) => seat) },
});
const replica = await embedRaftNode({ ...options, clusterId: "seats", machine, tickIntervalMs: 50 });
for await (const { command, rows } of replica.changes({ after: 0n })) {
  const byName = await replica.queries.byName(undefined, { deadlineMs: 60_000 });
  console.log(command, JSON.stringify(rows), `by name: ${byName}`);
}
