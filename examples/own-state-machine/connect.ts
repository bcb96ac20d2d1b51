// The client. Its transport gives each call an idempotency key, and retries on other nodes, because each method declares an
// `idempotency_level`.

import { createClient } from "@connectrpc/connect";
import { clusterTransport } from "raft-node/client";
import { PlacementService } from "./gen/placement_pb.ts";

const { ENDPOINTS = "127.0.0.1:7001", CLUSTER_ID = "placement" } = process.env;
const transport = clusterTransport({ endpoints: ENDPOINTS, clusterId: CLUSTER_ID, deadlineMs: 60_000 });

export const client = createClient(PlacementService, transport);
