// Measures calls in round trips between two nodes, which decide the latency of a cluster that spans zones. One round trip is the
// least that a linearizable call can take without relying on clocks.

import { spawnSync } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { requireBuild } from "./placement/nodes.js";
import { type Benchmark, median } from "./report.js";
import { type Call, type Caller, type Work, withDatabase, withServers } from "./zones/clusters.js";
import { Relays } from "./zones/relays.js";

/** A workload makes this many calls one after the other, or starts overlapping calls for this many round trips. */
const LENGTH = 15;
const WARM_UP_TURNS = 4;

export const zones: Benchmark = {
  title: "round trips of reads and writes between zones, for etcd, the store and an embedded database",
  options: {
    "trip-ms": { text: "round trip between two nodes", default: 60 },
    voters: { text: "number of nodes", default: 3 },
    alone: { text: "1: skip etcd", default: 0 },
  },
  async run(report, note, { "trip-ms": tripMs = 0, voters = 0, alone }) {
    if (tripMs < 2 || voters < 2) throw new RangeError("--trip-ms and --voters must be at least 2");
    requireBuild();
    const measure =
      (kind: string): Work =>
      async (callerAt) => {
        const leader = await callerAt("leader");
        for (const [role, caller] of Object.entries({ leader, follower: await callerAt("follower") })) {
          // Opens the connections, and warms up the code.
          await overlapping(caller.write, tripMs, 5);
          for (let turn = 0; turn < WARM_UP_TURNS; turn += 1) await overlapping(caller.read, tripMs, 10);
          for (const [name, medianMs] of Object.entries(workloads(caller, leader, tripMs)))
            report(`${role}-${name}`, (await medianMs()) / tripMs, "round trips", { kind, voters, tripMs });
        }
      };
    const relays = new Relays(tripMs);
    try {
      if (alone !== 1) {
        if (spawnSync("etcd", ["--version"]).status === 0)
          await withServers("etcd", voters, relays, measure("etcd"));
        else note("etcd is left out, because it is not on the PATH");
      }
      await withServers("raft-node", voters, relays, measure("store"));
      await withDatabase(voters, relays, measure("database"));
    } finally {
      relays.close();
    }
  },
};

/** Each workload returns the median duration of its calls. */
function workloads(
  { read, write }: Caller,
  leader: Caller,
  tripMs: number,
): Record<string, () => Promise<number>> {
  return {
    read: () => sequential(read, tripMs),
    "read-among-reads": () => overlapping(read, tripMs, 5),
    "read-among-writes": async () => {
      const [readMs] = await Promise.all([
        overlapping(read, tripMs, 5),
        overlapping(leader.write, tripMs, 3),
      ]);
      return readMs;
    },
    write: () => sequential(write, tripMs),
    "write-among-writes": () => overlapping(write, tripMs, 5),
  };
}

async function sequential(call: Call, tripMs: number): Promise<number> {
  const durations: number[] = [];
  while (durations.length < LENGTH) {
    durations.push(await timed(call));
    // Random pauses keep the calls out of step with the heartbeats.
    await sleep(Math.random() * tripMs);
  }
  return median(durations);
}

/** Starts calls at random times, `perTrip` in a round trip on average. */
async function overlapping(call: Call, tripMs: number, perTrip: number): Promise<number> {
  const start = (): Promise<number> => sleep(Math.random() * LENGTH * tripMs).then(() => timed(call));
  return median(await Promise.all(Array.from({ length: LENGTH * perTrip }, start)));
}

async function timed(call: Call): Promise<number> {
  const startedMs = performance.now();
  await call();
  return performance.now() - startedMs;
}
