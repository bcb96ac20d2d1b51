// Runs a node's receiving side in its own process. Prints its port, then one line per accepted message.

import { raftRoutes } from "../../../../dist/raft/raft-service.js";
import { listenHttp2 } from "../../../../dist/raft/transport/listeners.js";
import { systemClock } from "../../../../dist/util/system-clock.js";

const silent = { debug() {}, info() {}, warn() {}, error() {} };

const inbox = {
  id: 2n,
  admits: () => true,
  step: (messages) => {
    for (const message of messages) process.stdout.write(`took ${message.index}\n`);
  },
  reportUnreachable() {},
  reportSnapshot() {},
};
const listener = await listenHttp2({
  host: "127.0.0.1",
  port: Number(process.argv[2] ?? 0),
  routes: raftRoutes({
    id: 2n,
    clusterId: "test-cluster",
    inbox,
    snapshots: {},
    logger: silent,
    clock: systemClock,
  }),
  logger: silent,
  shutdownGraceMs: 100,
});
process.stdout.write(`port ${listener.address.port}\n`);
