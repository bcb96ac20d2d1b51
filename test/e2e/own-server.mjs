// A replicated list whose node is mounted in the program's own server. Usage: `node own-server.mjs SERVER ID MEMBERS FOLDER`.

import { createServer } from "node:http2";
import { fastifyConnectPlugin } from "@connectrpc/connect-fastify";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { fastify } from "fastify";
import { clientRoutes, embedRaftNode, MemoryStateMachine, parsePeers } from "../../dist/index.js";

const [, , server, id, members, dataDir] = process.argv;

class List {
  items = [];

  apply(command) {
    this.items.push(command.toString());
  }
  query() {
    return this.snapshot();
  }
  snapshot() {
    return JSON.stringify(this.items);
  }
  restore(snapshot) {
    this.items = JSON.parse(snapshot.toString());
  }
}

const replica = await embedRaftNode({
  id: Number(id),
  clusterId: "own-server",
  dataDir,
  listen: false,
  members: parsePeers(members),
  stateMachine: () => new MemoryStateMachine(new List()),
  routes: clientRoutes,
});
if (server === "fastify") {
  const app = fastify({ http2: true });
  await app.register(fastifyConnectPlugin, replica.adapterOptions());
  await app.listen(replica.address);
} else {
  const http2 = createServer(connectNodeAdapter(replica.adapterOptions()));
  await new Promise((resolve) => http2.listen(replica.address, resolve));
}
console.log("listening");
