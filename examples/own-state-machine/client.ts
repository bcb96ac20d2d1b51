// Registers two brokers, creates the topic that its argument names, and reads it back.

import { randomUUID } from "node:crypto";
import { connect } from "./failover.js";

const { ENDPOINTS = "127.0.0.1:7001" } = process.env;
const [name = "orders"] = process.argv.slice(2);
const call = connect(ENDPOINTS.split(","));

for (const id of [1, 2]) {
  // The id is drawn outside of `call`, so that every attempt has the same one.
  const request = { requestId: randomUUID(), id, address: `broker-${id}:9092` };
  const { epoch } = await call((client) => client.registerBroker(request));
  console.log(`broker ${id} has epoch ${epoch}`);
}

const request = { requestId: randomUUID(), name, partitions: 3 };
await call((client) => client.createTopic(request));

const { brokers } = await call((client) => client.getTopic({ name }));
console.log(`the partitions of ${name} are on brokers ${brokers.join(", ")}`);
