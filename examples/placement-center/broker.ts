// A broker: it registers, sends heartbeats, and follows its partitions. The transport handles the failures of nodes.

import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { createClient } from "@connectrpc/connect";
import { clusterTransport, resumeStream } from "raft-node/client";
import { PlacementService } from "./gen/placement_pb.js";

const { ID = "1", ENDPOINTS = "127.0.0.1:7001", HEARTBEAT_MS = "1000", CA_FILE, TOKEN } = process.env;

const tls = CA_FILE ? { ca: readFileSync(CA_FILE) } : undefined;
const transport = clusterTransport({ endpoints: ENDPOINTS, tls, token: TOKEN, deadlineMs: 60_000 });
const client = createClient(PlacementService, transport);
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

async function followPartitions(): Promise<void> {
  const partitions = new Set<string>();
  // Without a position, the stream begins with the first page, so nothing is missed if a node fails before it responds.
  const updates = resumeStream(client.watch, { brokerId: session.id }, ({ index, cursor }) => ({
    after: index,
    cursor,
  }));
  for await (const { reset, placements, cursor } of updates) {
    if (reset) partitions.clear();
    for (const { topic, partition, brokerId } of placements) {
      // A node of an earlier release also sends the placements of other brokers.
      if (brokerId === session.id) partitions.add(`${topic}/${partition}`);
      else partitions.delete(`${topic}/${partition}`);
      console.log(`${topic}/${partition} is on broker ${brokerId}`);
    }
    if (cursor === undefined) console.log(`broker ${ID} has ${partitions.size} partitions`);
  }
}

await Promise.all([sendHeartbeats(), followPartitions()]);
