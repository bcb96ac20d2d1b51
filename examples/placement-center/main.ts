// Runs one node. README.md describes the variables.

import { inspect } from "node:util";
import { embedRaftNode, runUntilSignal } from "raft-node";
import { balancePartitions } from "./failover.js";
import { fixedIdOptions } from "./fixed-id.js";
import { BrokerSessionSchema, PlacementService } from "./gen/placement_pb.js";
import { machine } from "./machine.js";
import { placementRoutes } from "./service.js";

const { ADDRESSES, ADVERTISE = "", DATA_DIR = "", LISTEN, HTTP, TLS_DIR, TOKENS_FILE } = process.env;
const { CLUSTER_ID = "brokers", BROKER_TIMEOUT_MS = "10000" } = process.env;

const log = (level: string) => (fields: object, message: string) =>
  console.error(new Date().toISOString(), level, message, inspect(fields, { breakLength: Infinity }));

const replica = await embedRaftNode({
  clusterId: CLUSTER_ID,
  ...(ADDRESSES !== undefined
    ? { addresses: ADDRESSES.split(","), advertise: ADVERTISE, dataDir: DATA_DIR }
    : fixedIdOptions(process.env)),
  listen: LISTEN,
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
  expose: {
    commands: ["deleteTopic"],
    views: { ofBroker: { input: BrokerSessionSchema } },
    authorize({ kind, name, caller }) {
      if (kind === "view" && name === "ofBroker") return true;
      return (
        kind === "command" && name === "deleteTopic" && (!TOKENS_FILE || caller?.roles.includes("admin"))
      );
    },
  },
  onOpen: balancePartitions,
  routes: (replica) => placementRoutes(replica, Number(BROKER_TIMEOUT_MS)),
});
console.log(`node ${replica.node.id} listens on port ${replica.address.port}`);
await runUntilSignal(replica);
