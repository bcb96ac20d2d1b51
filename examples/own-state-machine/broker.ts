// A broker with the id that its argument names. It sends heartbeats, and follows its partitions.

import { setTimeout as sleep } from "node:timers/promises";
import { Code, ConnectError } from "@connectrpc/connect";
import { resumeStream } from "raft-node/client";
import { client } from "./connect.ts";

const HEARTBEAT_MS = 2_000;
const id = Number(process.argv[2] ?? 1);

/** A heartbeat only earns new partitions. The broker can expire just after a response, so it concludes nothing from one. */
async function stayRegistered(): Promise<never> {
  for (let epoch: bigint | undefined; ; await sleep(HEARTBEAT_MS)) {
    try {
      epoch ??= (await client.registerBroker({ id, address: `broker-${id}:9092` })).epoch;
      await client.heartbeat({ id, epoch }, { timeoutMs: HEARTBEAT_MS });
    } catch (error) {
      console.error(`broker ${id}: ${error}`);
      if (ConnectError.from(error).code === Code.NotFound) epoch = undefined;
    }
  }
}

void stayRegistered();
// Each response has all partitions, so the stream needs no position to continue on another node.
for await (const { names } of resumeStream(client.watchPartitions, { id }, () => ({})))
  console.log(`broker ${id} has the partitions [${names.join(", ")}]`);
