// A replicated web service in which every seat is booked once, on any node. After `npm install fastify zod`, start each node:
//   ADDRESSES=127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003 ADVERTISE=127.0.0.1:7001 PORT=3001 DATA=data/1 node seats.mjs
//   curl -X PUT -H 'content-type: application/json' -d '{"name":"Ada"}' http://127.0.0.1:3001/seats/12
// deploy/seats/ has a Dockerfile, a Compose file and a StatefulSet for it.

// As PID 1 of a container, a process ignores signals that have no handler, so these come before the imports and the start.
// No request is in flight yet, and a node loses nothing if it exits at any moment.
let stop = () => process.exit();
process.on("SIGTERM", () => stop());
process.on("SIGINT", () => stop());

const { default: Fastify } = await import("fastify");
const { defineDatabase, embedRaftNode, RaftNodeError, table } = await import("raft-node");
const { z } = await import("zod");

const PAGE_SIZE = 100;
const Seat = z.string().max(100);

export const machine = defineDatabase({
  tables: { holders: table() },
  commands: {
    book: {
      input: z.strictObject({ seat: Seat, name: z.string().min(1).max(100) }),
      apply({ holders }, { seat, name }, { reject }) {
        const holder = holders.get(seat) ?? name;
        if (holder !== name) return reject("taken", `seat ${seat} is taken by ${holder}`);
        holders.put(seat, name);
        return { seat, name };
      },
    },
  },
  queries: {
    // A query blocks its node, so this one reads a page. `next` is the `start` of the following page.
    holders({ holders }, start) {
      const rows = [...holders.range({ start, limit: PAGE_SIZE + 1 })];
      return { holders: Object.fromEntries(rows.slice(0, PAGE_SIZE)), next: rows[PAGE_SIZE]?.[0] };
    },
  },
});

const { CLUSTER_ID = "seats", DATA = "data", HOST = "127.0.0.1", PORT = "3000" } = process.env;
const { ADDRESSES = "", ADVERTISE = "", LISTEN, PROBES, TLS_DIR, INSECURE_PEERS } = process.env;
const { TOKENS_FILE, PEER_TOKEN_FILE, PEER_NAMES } = process.env;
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
    ? {
        certFile: `${TLS_DIR}/tls.crt`,
        keyFile: `${TLS_DIR}/tls.key`,
        caFile: `${TLS_DIR}/ca.crt`,
        peerNames: PEER_NAMES?.split(","),
      }
    : undefined,
  insecurePeers: INSECURE_PEERS === "true",
  // With tokens but without TLS, the nodes need a peer token too.
  access: { tokensFile: TOKENS_FILE || undefined, peerTokenFile: PEER_TOKEN_FILE || undefined },
  machine,
  // Programs that are no members, such as seats-client.mjs, can call this list, and reach no other data.
  expose: {
    commands: ["book"],
    queries: { holders: { input: Seat.optional() } },
    changes: { tables: ["holders"], rowsOnly: true },
  },
  logger: app.log,
});

// Under overload, a call can take its whole deadline, so keep that below the timeout of your clients.
app.put("/seats/:seat", ({ params, body }) =>
  replica.commands.book({ seat: params.seat, name: body?.name }, { deadlineMs: 3_000 }),
);

const querystring = { type: "object", properties: { start: { type: "string", maxLength: 100 } } };
app.get("/seats", { schema: { querystring } }, async ({ query }, reply) => {
  const { holders, next } = await replica.queries.holders(query.start, { deadlineMs: 3_000 });
  if (next !== undefined)
    reply.header("link", `</seats?${new URLSearchParams({ start: next })}>; rel="next"`);
  return holders;
});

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

replica.node.fatal.then((error) => {
  // The node cannot continue, for example because its disk failed. A supervisor should restart the process.
  app.log.fatal(error);
  process.exit(1);
});

await app.listen({ host: HOST, port: Number(PORT) });

stop = async () => {
  stop = () => {};
  // Requests in flight finish first. Then leadership is transferred, and the files are closed.
  await app.close();
  await replica.close();
};
