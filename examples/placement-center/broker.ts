// A broker: it registers, sends heartbeats, and follows its partitions. The clients handle the failures of single nodes.

import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { clusterTransport, connectDatabase } from "raft-node/client";
import { PlacementService } from "./gen/placement_pb.js";
import type { machine } from "./machine.js";

const {
  ID = "1",
  ENDPOINTS = "127.0.0.1:7001",
  HEARTBEAT_MS = "1000",
  CLUSTER_ID,
  CA_FILE,
  TOKEN,
} = process.env;
/** `NotFound` means that the session has expired, and that the partitions belong to other brokers. */
const FATAL = [Code.NotFound, Code.InvalidArgument, Code.Unauthenticated, Code.PermissionDenied];

const tls = CA_FILE ? { ca: readFileSync(CA_FILE) } : undefined;
const options = { endpoints: ENDPOINTS, clusterId: CLUSTER_ID, tls, token: TOKEN, deadlineMs: 60_000 };
const client = createClient(PlacementService, clusterTransport(options));
const db = connectDatabase<typeof machine>(options);

/** No session expires while the placement center is down, so the broker outlasts an outage of any length. */
async function persist<T>(work: () => Promise<T>): Promise<T> {
  for (; ; await sleep(Number(HEARTBEAT_MS))) {
    try {
      return await work();
    } catch (error) {
      if (!(error instanceof ConnectError) || FATAL.includes(error.code)) throw error;
      console.error(`broker ${ID} will retry: ${error.message}`);
    }
  }
}

const session = await persist(() => client.registerBroker({ id: Number(ID), address: `broker-${ID}:9092` }));
console.log(`broker ${ID} registered with epoch ${session.epoch}`);

async function sendHeartbeats(): Promise<never> {
  for (let count = 1; ; count += 1) {
    await persist(() => client.heartbeat(session));
    if (count % 10 === 0) console.log(`broker ${ID} has sent ${count} heartbeats`);
    await sleep(Number(HEARTBEAT_MS));
  }
}

async function followPartitions(): Promise<void> {
  const view = await db.views.ofBroker(session, { deadlineMs: Number.POSITIVE_INFINITY });
  for await (const { rows } of view) {
    for (const { key, deleted } of rows)
      console.log(`${key.join("/")} ${deleted ? "has left" : "is on"} broker ${ID}`);
    console.log(`broker ${ID} has ${view.tables.partitions.size} partitions`);
  }
}

await Promise.all([sendHeartbeats(), followPartitions()]);
