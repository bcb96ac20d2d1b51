// Runs a few brokers for the scale test, and reports their partitions to it. Each renews and loads on its one client. Any failure,
// such as the end of a lease, ends the process.

import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { createClient } from "@connectrpc/connect";
import { clusterTransport, connectDatabase, resumeStream } from "raft-node/client";
import { PlacementService } from "../../../examples/placement-center/gen/placement_pb.js";
import type { machine } from "../../../examples/placement-center/machine.js";

export type Report =
  | { kind: "update"; id: number; reset: boolean; rows: [name: string, isOwn: boolean][] }
  | { kind: "heartbeat"; tookMs: number }
  | { kind: "pause" };

const { ENDPOINTS = "", IDS = "" } = process.env;
const options = { endpoints: ENDPOINTS, deadlineMs: 60_000 };
const mayLoad = once(process, "message");

function report(message: Report): void {
  process.send?.(message);
}

async function startDatabaseBroker(id: number): Promise<void> {
  const db = connectDatabase<typeof machine>(options);
  const { epoch } = await db.commands.registerBroker({ id, address: `broker-${id}:9092` });
  async function hold(): Promise<void> {
    for (;;) {
      const lease = await db.leases.brokers.hold(id, epoch);
      await once(lease.signal, "abort");
      report({ kind: "pause" });
    }
  }
  async function follow(): Promise<void> {
    for await (const difference of await db.views.ofBroker({ id })) {
      const rows = difference.rows.map(({ key, deleted }): [string, boolean] => [key.join("/"), !deleted]);
      report({ kind: "update", id, reset: false, rows });
    }
  }
  void hold();
  void mayLoad.then(follow);
}

async function startServiceBroker(id: number): Promise<void> {
  const client = createClient(PlacementService, clusterTransport(options));
  const session = await client.registerBroker({ id, address: `broker-${id}:9092` });
  async function sendHeartbeats(): Promise<void> {
    for (; ; await sleep(1_000)) {
      const startedMs = performance.now();
      await client.heartbeat(session);
      report({ kind: "heartbeat", tookMs: performance.now() - startedMs });
    }
  }
  async function follow(): Promise<void> {
    for await (const { reset, placements } of resumeStream(client.watch, { brokerId: id }, () => ({}))) {
      const rows = placements.map((row): [string, boolean] => [
        `${row.topic}/${row.partition}`,
        row.brokerId === id,
      ]);
      report({ kind: "update", id, reset, rows });
    }
  }
  void sendHeartbeats();
  void mayLoad.then(follow);
}

process.once("disconnect", () => process.exit());
for (const id of IDS.split(",").map(Number))
  await (id % 2 === 0 ? startServiceBroker(id) : startDatabaseBroker(id));
console.log("registered");
