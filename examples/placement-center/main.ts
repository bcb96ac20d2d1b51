// Runs one node. README.md describes the variables.

import { inspect } from "node:util";
import { embedRaftNode, parsePeers, runUntilSignal } from "raft-node";
import { balancePartitions } from "./failover.js";
import { PlacementService } from "./gen/placement_pb.js";
import { machine } from "./machine.js";
import { placementRoutes } from "./service.js";

const { ID = "1", MEMBERS, LISTEN, ADVERTISE, HTTP, TLS_DIR, TOKENS_FILE } = process.env;
const { CLUSTER_ID = "brokers", DATA_DIR = `data/brokers-${ID}`, BROKER_TIMEOUT_MS = "10000" } = process.env;

const log = (level: string) => (fields: object, message: string) =>
  console.error(new Date().toISOString(), level, message, inspect(fields, { breakLength: Infinity }));

const replica = await embedRaftNode({
  id: Number(ID),
  clusterId: CLUSTER_ID,
  dataDir: DATA_DIR,
  // A node that has an address but no members waits to be added to a running cluster.
  members: MEMBERS || !LISTEN ? parsePeers(MEMBERS ?? "1=127.0.0.1:7001", "MEMBERS") : undefined,
  listen: LISTEN,
  advertise: ADVERTISE,
  http: HTTP,
  tls: TLS_DIR
    ? {
        certFile: `${TLS_DIR}/tls.crt`,
        keyFile: `${TLS_DIR}/tls.key`,
        caFile: `${TLS_DIR}/ca.crt`,
        optionalClientCertificates: true,
      }
    : undefined,
  access: { tokensFile: TOKENS_FILE, serviceRoles: { [PlacementService.typeName]: ["client", "admin"] } },
  logger: { debug() {}, info: log("info"), warn: log("warn"), error: log("error") },
  machine,
  onOpen: balancePartitions,
  routes: (replica) => placementRoutes(replica, Number(BROKER_TIMEOUT_MS)),
});
console.log(`node ${ID} listens on port ${replica.address.port}`);
await runUntilSignal(replica);
