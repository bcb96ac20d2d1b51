// Fills two thirds of a heap of 96 MiB with a state in memory, and takes a snapshot. It prints what happens.
// Arguments: the data folder, and the address to listen on.

import { defineMachine, embedRaftNode } from "../../../../dist/index.js";

const FILLED_BYTES = 64 * 1024 * 1024;
const TEXT = Buffer.alloc(200, "x");
const [dataDir, address] = process.argv.slice(2);
const page = () => Array.from({ length: 2_000 }, (_, at) => ({ at, text: TEXT.toString() }));
const warn = (_, message) => message.includes("heap") && console.log("warned");

const replica = await embedRaftNode({
  id: 1,
  clusterId: "crowded",
  dataDir,
  members: [{ id: 1, address }],
  logger: { debug() {}, info() {}, warn, error() {} },
  machine: defineMachine({
    initial: { pages: [] },
    commands: { add: { apply: ({ pages }) => pages.push(page()) } },
  }),
});
globalThis.gc();
await replica.commands.add(undefined, { deadlineMs: 60_000 });
console.log("started");
while (process.memoryUsage().heapUsed < FILLED_BYTES) {
  for (let pages = 0; pages < 10; pages += 1) await replica.commands.add(undefined, { deadlineMs: 60_000 });
  globalThis.gc();
}
await replica.node.takeSnapshot({ deadlineMs: 60_000 });
console.log("saved");
await replica.close();
