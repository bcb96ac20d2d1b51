// A node with many groups that runs the release in the given checkout. It serves one call of its parent at a time.

import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";

const { checkout, groups, ...options } = JSON.parse(process.argv[2]);
const { defineMachine, startRaftHost } = await import(pathToFileURL(`${checkout}/dist/index.js`));
const machine = defineMachine({
  initial: () => ({ count: 0 }),
  commands: { add: { apply: (state) => ++state.count } },
  queries: { count: (state) => state.count },
});
const host = await startRaftHost({ ...options, clusterId: "upgraded", machine });
const ids = Array.from({ length: groups }, (_, at) => at + 1);
const writes = [];
let writer;

const calls = {
  async create() {
    for (const id of ids) {
      const { node } = await host.createGroup({ id, members: options.peers });
      // Earlier releases are overwhelmed by too many new groups at once.
      if (id % 50 === 0) await Promise.all([node.leaderKnown({ deadlineMs: 60_000 }), sleep(300)]);
    }
  },
  startWriting() {
    writer = setInterval(() => {
      const group = 1 + ((writes.length * 7919) % groups);
      const write = host.group(group).commands.add();
      writes.push(write.catch(() => undefined).then((count) => ({ group, count })));
    }, 50);
  },
  stopWriting() {
    clearInterval(writer);
    return Promise.all(writes.splice(0));
  },
  async counts() {
    const counts = [];
    const countOf = (id) => host.group(id).queries.count(undefined, { deadlineMs: 30_000 });
    for (let at = 0; at < groups; at += 50)
      counts.push(...(await Promise.all(ids.slice(at, at + 50).map(countOf))));
    return counts;
  },
  close: () => host.close(),
};
process.on("message", async (name) => process.send([await calls[name]()]));
process.on("disconnect", () => process.exit());
process.send([]);
