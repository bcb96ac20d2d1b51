// The options of a node that is started without ADDRESSES. It has a fixed id, so it cannot replace a lost disk by itself. This keeps
// existing deployments running, and a new service can delete it.

import { parsePeers } from "raft-node";

export function fixedIdOptions(env: NodeJS.ProcessEnv) {
  const { ID = "1", MEMBERS, LISTEN, ADVERTISE, DATA_DIR } = env;
  // With the defaults below, a node whose ADDRESSES is misspelt would form a cluster of its own.
  if (ADVERTISE && !env["ID"] && !MEMBERS && !LISTEN)
    throw new Error(
      "ADDRESSES is missing: set it to the addresses of all nodes, or set ID for a node with a fixed id",
    );
  return {
    id: Number(ID),
    // A node that has an address but no members waits to be added to a running cluster.
    members: MEMBERS || !LISTEN ? parsePeers(MEMBERS ?? "1=127.0.0.1:7001", "MEMBERS") : undefined,
    advertise: ADVERTISE,
    dataDir: DATA_DIR ?? `data/brokers-${ID}`,
  };
}
