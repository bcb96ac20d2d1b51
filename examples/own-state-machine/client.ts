// Registers two brokers, creates the topic that its argument names, and reads it back.

import { client } from "./connect.ts";

const [name = "orders"] = process.argv.slice(2);

for (const id of [1, 2]) {
  const { epoch } = await client.registerBroker({ id, address: `broker-${id}:9092` });
  console.log(`broker ${id} has epoch ${epoch}`);
}
await client.createTopic({ name, partitions: 3 });

const { brokers } = await client.getTopic({ name });
console.log(`the partitions of ${name} are on brokers ${brokers.join(", ")}`);
