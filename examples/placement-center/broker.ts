// A broker: it registers, sends heartbeats, and follows the placements. The transport handles the failures of nodes.

import { setTimeout as sleep } from "node:timers/promises";
import { createClient } from "@connectrpc/connect";
import { clusterTransport, resumeStream } from "raft-node/client";
import { PlacementService } from "./gen/placement_pb.js";

const { ID = "1", ENDPOINTS = "127.0.0.1:7001", HEARTBEAT_MS = "1000" } = process.env;

const client = createClient(PlacementService, clusterTransport({ endpoints: ENDPOINTS, deadlineMs: 60_000 }));
const session = await client.registerBroker({ id: Number(ID), address: `broker-${ID}:9092` });
console.log(`broker ${ID} registered with epoch ${session.epoch}`);

/** If the session has expired, the partitions belong to other brokers, and the error ends this process. */
async function sendHeartbeats(): Promise<never> {
  for (let count = 1; ; count += 1) {
    await client.heartbeat(session);
    if (count % 10 === 0) console.log(`broker ${ID} has sent ${count} heartbeats`);
    await sleep(Number(HEARTBEAT_MS));
  }
}

async function followPlacements(): Promise<void> {
  // Without `after`, the stream begins with all placements, so nothing is missed if a node fails before it responds.
  for await (const { placements } of resumeStream(client.watch, {}, ({ index }) => ({ after: index }))) {
    for (const { topic, partition, brokerId } of placements)
      console.log(`${topic}/${partition} is on broker ${brokerId}`);
  }
}

await Promise.all([sendHeartbeats(), followPlacements()]);
