// A replicated web service in which every seat is booked once, on any node. After `npm install fastify zod`, start each node:
//   MEMBERS=1=127.0.0.1:7001,2=127.0.0.1:7002,3=127.0.0.1:7003 ID=1 PORT=8001 DATA=data/1 node seats.mjs
//   curl -X PUT -H 'content-type: application/json' -d '{"name":"Ada"}' http://127.0.0.1:8001/seats/12

import Fastify from "fastify";
import { defineDatabase, embedRaftNode, parsePeers, RaftNodeError, table } from "raft-node";
import { z } from "zod";

const machine = defineDatabase({
  tables: { holders: table() },
  commands: {
    book: {
      input: z.object({ seat: z.string().max(100), name: z.string().min(1).max(100) }),
      apply({ holders }, { seat, name }, { reject }) {
        const holder = holders.get(seat) ?? name;
        if (holder !== name) return reject("taken", `seat ${seat} is taken by ${holder}`);
        holders.put(seat, name);
        return { seat, name };
      },
    },
  },
  queries: { holders: ({ holders }) => Object.fromEntries(holders.range()) },
});

const { ID, MEMBERS = "", PORT, DATA = "data" } = process.env;
const app = Fastify({ logger: true });

const replica = await embedRaftNode({
  id: Number(ID),
  clusterId: "seats",
  dataDir: DATA,
  members: parsePeers(MEMBERS, "MEMBERS"),
  machine,
  logger: app.log,
});

app.put("/seats/:seat", ({ params, body }) =>
  replica.commands.book({ seat: params.seat, name: body?.name }, { deadlineMs: 3_000 }),
);

app.get("/seats", () => replica.queries.holders(undefined, { deadlineMs: 3_000 }));

app.get("/status", async () => replica.node.status());

app.setErrorHandler((error, request, reply) => {
  if (replica.commands.book.isRejection(error)) return reply.code(409).send({ error: error.message });
  if (!(error instanceof RaftNodeError)) return reply.send(error);
  request.log.warn({ code: error.code }, error.message);
  const { code, message, outcome } = error;
  if (code === "invalidArgument" || code === "tooLarge") return reply.code(400).send({ error: message });
  // The cluster has no majority or no leader, or this node is stopping. A retry may succeed, here or on another node.
  return reply.code(503).header("retry-after", "1").send({ error: message, code, outcome });
});

let stopping;
function stop() {
  // Requests in flight finish first. Then leadership is transferred, and the files are closed.
  stopping ??= app.close().then(() => replica.close());
  return stopping;
}
process.on("SIGTERM", stop);
process.on("SIGINT", stop);
replica.node.fatal.then((error) => {
  // The node cannot continue, for example because its disk failed. A supervisor should restart the process.
  app.log.fatal(error);
  process.exit(1);
});

await app.listen({ host: "127.0.0.1", port: Number(PORT) });
