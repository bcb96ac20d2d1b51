// A broker: it registers, and serves its partitions while it holds its lease. The client handles the failures of nodes.

import { appendFileSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { connectDatabase, type LeaseRun, RaftNodeError } from "raft-node/client";
import type { machine } from "./machine.ts";

const { ID = "1", ENDPOINTS = "127.0.0.1:7001", CLUSTER_ID, CA_FILE, TOKEN: token, STORAGE } = process.env;
const tls = CA_FILE ? { ca: readFileSync(CA_FILE) } : undefined;
const db = connectDatabase<typeof machine>({ endpoints: ENDPOINTS, clusterId: CLUSTER_ID, tls, token });
const stop = new AbortController();
const session = await register(crypto.randomUUID());
process.once("SIGTERM", () => stop.abort());
console.log(`broker ${ID} registered with epoch ${session.epoch}`);
// This waits out any outage. If the lease has ended, it throws, and the broker exits.
await db.leases.brokers.whileHeld(session.id, session.epoch, serve, { signal: stop.signal });

async function register(idempotencyKey: string): Promise<{ id: number; epoch: bigint }> {
  const broker = { id: Number(ID), address: `broker-${ID}:9092` };
  return db.commands.registerBroker(broker, { idempotencyKey }).catch((error: unknown) => {
    if (!(error instanceof RaftNodeError) || error.code === "invalidArgument") throw error;
    console.error(`broker ${ID} will retry: ${error.message}`);
    return sleep(1_000, idempotencyKey).then(register);
  });
}

async function serve(lease: LeaseRun): Promise<void> {
  const view = await db.views.ofBroker(session, { signal: lease.signal, deadlineMs: Infinity });
  const work = setInterval(() => {
    // A process that was frozen sees the signal too late, so each write checks the lease.
    for (const [key, { epoch = 0n }] of view.tables.partitions)
      if (STORAGE && lease.remainingMs > 0)
        appendFileSync(STORAGE, `${key.join("/")} ${epoch} ${session.epoch}\n`);
  }, 100);
  try {
    for await (const { rows } of view) {
      for (const { key, deleted } of rows)
        console.log(`${key.join("/")} ${deleted ? "has left" : "is on"} broker ${ID}`);
      console.log(`broker ${ID} has ${view.tables.partitions.size} partitions`);
    }
  } finally {
    clearInterval(work);
    console.log(`broker ${ID} has stopped serving`);
  }
}
