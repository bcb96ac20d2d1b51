// A node whose typed machine has handlers that end the process or never return. Arguments: its folder, its address, and
// optionally a command to send after an increment. Prints the count once it has applied its log, or why it cannot serve.

import { writeSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { defineMachine, embedRaftNode } from "../../dist/index.js";

const [dataDir = "", listen = "", command] = process.argv.slice(2);
const machine = defineMachine({
  initial: () => ({ count: 0 }),
  commands: {
    increment: {
      apply: (state) => {
        state.count += 1;
      },
    },
    exhaust: {
      apply: () => {
        for (const held = []; ;) held.push(new Array(100_000).fill(0.5));
      },
    },
    spin: {
      apply: () => {
        writeSync(1, "spinning\n");
        for (;;);
      },
    },
  },
  queries: { count: ({ count }) => count },
});
const replica = await embedRaftNode({
  id: 1n,
  clusterId: "poisoned",
  dataDir,
  listen,
  members: [{ id: 1n, address: listen }],
  machine,
});
const deadline = { deadlineMs: 60_000 };
if (command !== undefined) {
  await replica.commands.increment(undefined, deadline);
  await replica.commands[command](undefined, deadline);
}
void replica.queries.count(undefined, deadline).then((count) => console.log(`count ${count}`));
while (replica.node.impairment === undefined) await setTimeout(20);
console.log(replica.node.impairment.message);
