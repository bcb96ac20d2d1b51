// A process that hosts many groups and serves the benchmark's calls over IPC.

import { readdirSync } from "node:fs";
import type { RaftHost } from "../../src/start/raft-host.js";
import { startRaftHost } from "../../src/start/start-raft-host.js";
import { type Handlers, ownSettings, serveCalls } from "../bench-process.js";
import { memoryNow } from "../node/child.js";
import { sleep } from "../node/cluster.js";
import { Load } from "../node/load.js";
import { BenchMachine } from "../node/machine.js";
import type { HostCalls, HostSettings } from "./calls.js";

const POLL_MS = 10;

export async function runGroupHost(): Promise<void> {
  const { dataDir, id, port, members } = ownSettings<HostSettings>();
  const host = await startRaftHost({
    dataDir,
    id,
    clusterId: "bench",
    listen: `127.0.0.1:${port}`,
    group: () => ({ stateMachine: () => new BenchMachine(0, true) }),
  });
  void host.fatal.then((error) => {
    console.error(`process ${id} failed`, error);
    process.exit(1);
  });
  serveCalls<HostCalls>(handlersOf(host, members));
}

function handlersOf(host: RaftHost<BenchMachine>, members: HostSettings["members"]): Handlers<HostCalls> {
  let load: Load | undefined;
  const nodes = () => host.groups().flatMap(({ id }) => host.group(id)?.node ?? []);
  const ledOf = (groups: number) =>
    nodes()
      .slice(0, groups)
      .filter(({ isLeader }) => isLeader);
  return {
    createGroups: async ({ count }) => {
      const startedMs = performance.now();
      const ids = Array.from({ length: count }, (_, at) => at + 1);
      await Promise.all(ids.map((id) => host.createGroup({ id, members })));
      return performance.now() - startedMs;
    },
    allLed: async ({ lost }) => {
      // Listing all groups for each poll would slow down the elections.
      for (const node of nodes()) {
        while (node.leaderId === undefined || node.leaderId === BigInt(lost)) await sleep(POLL_MS);
      }
      return Date.now();
    },
    counts: async () => {
      const { user, system } = process.cpuUsage();
      const all = nodes();
      const { log, transport } = host.metrics();
      return {
        cpuSeconds: (user + system) / 1e6,
        descriptors: readdirSync("/proc/self/fd").length - 1,
        led: all.filter(({ isLeader }) => isLeader).length,
        asleep: all.filter(({ isAsleep }) => isAsleep).length,
        fsyncs: log.batches,
        rpcs: transport.peers.reduce((sum, { sendRaftMessage }) => sum + sendRaftMessage.calls, 0),
      };
    },
    memory: async () => {
      // The second collection frees the objects that the first one's weak callbacks released.
      globalThis.gc?.();
      globalThis.gc?.();
      return { ...memoryNow(), heapBytes: process.memoryUsage().heapUsed };
    },
    balance: async () => {
      const { moved, waiting } = await host.balanceLeaders();
      return moved + waiting;
    },
    ledOf: async ({ groups }) => ledOf(groups).length,
    startLoad: async ({ groups, inFlight, bytes }) => {
      load = new Load(ledOf(groups), inFlight, bytes);
      return true;
    },
    endLoad: async () => {
      if (load === undefined) throw new Error("no load was started");
      return await load.end();
    },
  };
}
