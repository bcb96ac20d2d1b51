// A node that embeds a database of registers and accounts. It takes the flags of `raft-node start` that cluster.ts passes, and
// serves `POST /NAME` with `{ input, options }` on its HTTP port. Like the store, it counts its changes as revisions.

import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { parseArgs } from "node:util";
import { z } from "zod";
import { CommandRejected, defineDatabase, embedRaftNode, RaftNodeError, table } from "../../../dist/index.js";

const revisionOf = ({ counters }) => counters.get("revision") ?? 0;

/** Writes the values, deletes the keys that have none, and returns the new revision. */
function change(tables, values) {
  const revision = revisionOf(tables) + 1;
  tables.counters.put("revision", revision);
  for (const [key, value] of values) {
    if (value === undefined) tables.entries.delete(key);
    else tables.entries.put(key, { kind: key.split("/")[0], value, modRevision: revision });
  }
  return { revision };
}

const machine = defineDatabase({
  tables: { entries: table().index("byKind", ["kind", "value"]), counters: table() },
  commands: {
    write: {
      input: z.object({
        key: z.string(),
        value: z.string().optional(),
        ifModRevision: z.number().optional(),
      }),
      apply(tables, { key, value, ifModRevision }, { reject }) {
        const modRevision = tables.entries.get(key)?.modRevision ?? 0;
        // The write comes first, so that a refusal has something to roll back.
        const result = change(tables, [[key, value]]);
        return (ifModRevision ?? modRevision) === modRevision ? result : reject("refused");
      },
    },
    /** Adds an amount to each account. */
    book: {
      input: z.array(z.tuple([z.string(), z.number()])),
      apply(tables, amounts) {
        const balanceOf = (key) => Number(tables.entries.get(key)?.value ?? 0);
        return change(
          tables,
          amounts.map(([key, amount]) => [key, String(balanceOf(key) + amount)]),
        );
      },
    },
  },
  queries: {
    read: ({ entries }, key) => entries.get(key) ?? { modRevision: 0 },
    balances: ({ entries }) =>
      Array.from(entries.index("byKind").range({ prefix: ["account"] }), ([, { value }]) => Number(value)),
    state: (tables) => ({
      revision: revisionOf(tables),
      entries: Array.from(tables.entries.range(), ([key, { value }]) => [key, value]),
    }),
  },
  views: { all: () => ({ entries: {} }) },
});

const TEXT_FLAGS =
  "id cluster-id data listen http advertise members compact-after-entries compact-keep-entries";
const { values: flags } = parseArgs({
  strict: false,
  options: Object.fromEntries(TEXT_FLAGS.split(" ").map((name) => [name, { type: "string" }])),
});
const log = (fields, message) => console.log(new Date(), message, fields);

const replica = await embedRaftNode({
  machine,
  id: Number(flags.id),
  clusterId: flags["cluster-id"],
  dataDir: flags.data,
  listen: flags.listen,
  http: "127.0.0.1:0",
  expose: {
    commands: ["write"],
    queries: { read: { input: z.string() } },
    changes: { tables: ["entries"], rowsOnly: true },
    views: { all: {} },
  },
  advertise: flags.advertise,
  members: flags.members?.split(",").map((member) => {
    const [id, address] = member.split("=");
    return { id: Number(id), address };
  }),
  insecurePeers: flags["insecure-peers"],
  leaseReads: flags["lease-reads"],
  compaction: flags["compact-after-entries"] && {
    afterEntries: Number(flags["compact-after-entries"]),
    keepEntries: Number(flags["compact-keep-entries"]),
  },
  logger: { debug() {}, info: log, warn: log, error: log },
});

/** Returns the changes after a log index that this node has applied so far. */
async function changes(index) {
  const [after, until] = [BigInt(index), replica.node.applied];
  const found = [];
  for await (const { index, result, rows } of until > after ? replica.changes({ after, until }) : []) {
    const entries = rows.filter(({ table }) => table === "entries");
    const values = entries.map(({ key, value }) => ({ key, value: value?.value }));
    found.push({ index: Number(index), revision: result.revision, values });
  }
  return found;
}

const calls = { ...replica.commands, ...replica.queries, changes };

function failureOf(error) {
  if (error instanceof CommandRejected) return { result: { refused: true } };
  if (error instanceof RaftNodeError) return { reason: error.code, outcome: error.outcome };
  return { problem: String(error) };
}

const [host, port] = flags.http.split(":");
createServer((request, response) => {
  if (request.url === "/readyz") {
    response.writeHead(307, { location: `http://127.0.0.1:${replica.httpAddress.port}/readyz` }).end();
    return;
  }
  json(request)
    .then(({ input, options }) => calls[request.url.slice(1)](input, options))
    .then((result) => ({ result }), failureOf)
    .then((body) => response.end(JSON.stringify(body)));
}).listen(Number(port), host, () => process.send("listening"));

process.on("SIGTERM", () => replica.close().finally(() => process.exit()));
log({ error: await replica.node.fatal }, "the node has failed");
process.exit(1);
