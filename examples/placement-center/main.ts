// Runs one node. README.md shows how to start three.

import { embedRaftNode, parsePeers, runUntilSignal } from "raft-node";
import { machine as first } from "./machine.js";
import { machine as second } from "./release-2.js";
import { placementRoutes } from "./service.js";

const { ID = "1", MEMBERS = "1=127.0.0.1:7001", BROKER_TIMEOUT_MS = "10000", RELEASE = "1" } = process.env;
// A real program has one release. This one has both, so that you can try a rolling upgrade.
const machine = RELEASE === "2" ? second : first;

const replica = await embedRaftNode({
  id: Number(ID),
  clusterId: "brokers",
  dataDir: `data/brokers-${ID}`,
  members: parsePeers(MEMBERS, "MEMBERS"),
  machine,
  routes: (replica) => placementRoutes(replica, Number(BROKER_TIMEOUT_MS)),
});
console.log(`node ${ID} listens on port ${replica.address.port}`);
await runUntilSignal(replica);
