// A node of a database that has `expose` but no tokens. It takes the flags of `raft-node start` that target.ts passes.

import { parseArgs } from "node:util";
import { defineDatabase, embedRaftNode, table } from "../../../dist/index.js";

const names = ["id", "cluster-id", "data", "listen", "http", "members", "log-level"];
const { values: flags } = parseArgs({
  allowPositionals: true,
  options: Object.fromEntries(names.map((name) => [name, { type: "string" }])),
});

const replica = await embedRaftNode({
  id: Number(flags.id),
  clusterId: flags["cluster-id"],
  dataDir: flags.data,
  listen: flags.listen,
  http: flags.http,
  members: flags.members.split(",").map((member) => {
    const [id, address] = member.split("=");
    return { id: Number(id), address };
  }),
  machine: defineDatabase({ tables: { rows: table() }, commands: { ping: { apply: () => "pong" } } }),
  expose: { commands: ["ping"] },
});
process.send("listening");
console.error(await replica.node.fatal);
process.exit(1);
