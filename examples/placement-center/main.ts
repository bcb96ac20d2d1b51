// Runs one node. README.md shows how to start three.

import { embedRaftNode, parsePeers } from "raft-node";
import { machine } from "./machine.js";
import { placementRoutes } from "./service.js";

const {
  ID = "1",
  MEMBERS = "1=127.0.0.1:7001",
  DATA = `data/${ID}`,
  BROKER_TIMEOUT_MS = "10000",
} = process.env;
const members = parsePeers(MEMBERS, "MEMBERS");

const replica = await embedRaftNode({
  id: Number(ID),
  clusterId: "brokers",
  dataDir: DATA,
  listen: [...members].find(([id]) => String(id) === ID)?.[1] ?? "",
  members,
  machine,
  routes: (replica) => placementRoutes(replica, Number(BROKER_TIMEOUT_MS)),
});
console.log(`node ${ID} listens on port ${replica.address.port}`);

for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => replica.close());
void replica.node.fatal.then((error) => {
  console.error(error);
  process.exit(1);
});
