// One of two nodes. Once both vote and it has the receipts, it takes a snapshot, retries a key and prints the result. It runs until it
// is killed. Its argument is a JSON object: { options, minReceipts, key }.

import { setTimeout } from "node:timers/promises";
import { embedRaftNode, MemoryStateMachine } from "../../dist/index.js";

const { options, minReceipts, key } = JSON.parse(process.argv[2]);
const stateMachine = () =>
  new MemoryStateMachine({ apply: () => "applied again", snapshot: () => "", restore() {} });
const embedded = await embedRaftNode({ ...options, stateMachine });
const { node } = embedded;
while (node.membership.voters.length < 2 || node.metrics.receipts < minReceipts) await setTimeout(50);
await node.takeSnapshot({ deadlineMs: 600_000 });
const { result } = await embedded.write("command", { idempotencyKey: key, deadlineMs: 60_000 });
// Just after a join, the chunks of the snapshot still count. About 18 MB of the buffers that remain do not depend on the keys.
globalThis.gc();
await setTimeout(200);
globalThis.gc();
const { heapUsed, arrayBuffers } = process.memoryUsage();
console.log(`retried: ${result}; heap ${heapUsed}, buffers ${arrayBuffers}`);
