// A replicated web service in which every seat is booked once, on any node. After `npm install fastify zod`, start each node:
//   ADDRESSES=127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003 ADVERTISE=127.0.0.1:7001 PORT=3001 DATA=data/1 node seats.mjs
//   curl -X PUT -H 'content-type: application/json' -d '{"name":"Ada"}' http://127.0.0.1:3001/seats/12
// deploy/seats/ has a Dockerfile, a Compose file and a StatefulSet for it.

import Fastify from "fastify";
import { defineDatabase, embedRaftNode, RaftNodeError, table } from "raft-node";
import { z } from "zod";

export const machine = defineDatabase({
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

const { CLUSTER_ID = "seats", DATA = "data", HOST = "127.0.0.1", PORT = "3000" } = process.env;
const { ADDRESSES = "", ADVERTISE = "", LISTEN, PROBES, TLS_DIR, INSECURE_PEERS } = process.env;
const app = Fastify({ logger: true });

const replica = await embedRaftNode({
  clusterId: CLUSTER_ID,
  dataDir: DATA,
  addresses: ADDRESSES.split(","),
  advertise: ADVERTISE,
  listen: LISTEN,
  probes: PROBES, // serves /livez and /readyz
  // Peers on other machines need either certificates or a network that you trust.
  tls: TLS_DIR
    ? { certFile: `${TLS_DIR}/tls.crt`, keyFile: `${TLS_DIR}/tls.key`, caFile: `${TLS_DIR}/ca.crt` }
    : undefined,
  insecurePeers: INSECURE_PEERS === "true",
  machine,
  // Programs that are no members, such as seats-client.mjs, can reach only what is listed here.
  expose: { commands: ["book"], queries: { holders: {} }, changes: ["holders"] },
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

await app.listen({ host: HOST, port: Number(PORT) });
